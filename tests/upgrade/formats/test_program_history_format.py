"""A stored backup names the earlier programs of its group, and the parts of its tuples.

The sample's group has run the shop with ``NOTES`` and ``PAIRS``, and then with ``DROP`` and
``PAIRS``. Its table has the key ``("ann", 1)``.
"""

from pathlib import Path

import pytest

from consensus.errors import IncompatibleProgram
from consensus.testing import check_release
from tests.consensus.hosting.shop import declare
from tests.consensus.hosting.shop import release as release

SAMPLE = Path(__file__).parents[1] / "stored" / "program-history-1.backup"
NOTES = ("visits = 0", "visits = 0; self.notes = 'old'")
DROP = declare('__dropped__ = ["notes"]')
PAIRS = ("self.rows =", "self.rows: Table[tuple[str, int], str] =")


def test_an_earlier_program_is_recognised(release):
    warnings = check_release(release(NOTES, PAIRS).Shop(), SAMPLE)
    assert "Shop.notes was dropped" in str(warnings)


def test_another_initial_value_makes_another_program(release):
    with pytest.raises(IncompatibleProgram, match="notes was dropped"):
        check_release(release(NOTES, PAIRS, ("'old'", "'new'")).Shop(), SAMPLE)


def test_the_parts_of_a_tuple_are_stored(release):
    assert check_release(release(DROP, PAIRS).Shop(), SAMPLE) == []
    swapped = release(DROP, PAIRS, ("[str, int]", "[int, str]"))
    (warning,) = check_release(swapped.Shop(), SAMPLE)
    assert "a stored value stays a tuple[str, int]" in warning
