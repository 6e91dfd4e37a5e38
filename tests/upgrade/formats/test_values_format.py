"""Stored values of each level stay readable, and their hashes stay the same.

``values-2.txt`` is a snapshot of ``every_type()``. ``values-1.txt`` holds those of its values that
commit 5603f06 supports, as that release wrote them. ``values-3.txt`` is a snapshot of
``ordinary.state()``, and ``rows-2.txt`` one of a queue with added attributes.
"""

from pathlib import Path

from consensus.codec.state.hashing import hash_steps
from tests.consensus.codec import ordinary
from tests.consensus.codec.states import describe, every_type, finish, hashes, read, written
from tests.statemachines.subclasses import Jobs

STORED = Path(__file__).parents[1] / "stored"


def test_level_3_is_read_and_keeps_its_hashes():
    state = ordinary.CODEC.loads((STORED / "values-3.txt").read_text())
    digests = finish(hash_steps({"a": state, "b": ordinary.values()}, ordinary.CODEC))
    assert [each.hex()[:16] for each in digests.values()] == [
        "8f443ac64eef6bfa",
        "2987d67be7d4a9ce",
    ]
    ordinary.check_state(state)


def test_rows_with_added_attributes_are_read():
    (jobs := Jobs()).restore((STORED / "rows-2.txt").read_bytes())
    assert (jobs.notes, jobs.peek()) == ([("a",)], {"id": 1, "item": "job"})


def test_level_2_is_read():
    values = read((STORED / "values-2.txt").read_bytes())["values"]
    assert describe(values) == describe(every_type())
    assert values[-1]["a"] is values[-2]["a"]


def test_level_1_is_read_and_written_as_before():
    data = (STORED / "values-1.txt").read_bytes()
    assert written(read(data)) == data


def test_hashes_are_equal_in_every_release_python_version_and_process():
    values = [*every_type(), {str(number): {"a", number} for number in range(3_000)}]
    assert hashes({"values": values})["values"].hex()[:32] == "2c7be57ceda2117c28e75d13ee1786fc"
    values = [each for each in values if "[" not in type(each).__name__]  # no generic models
    assert hashes({"values": values})["values"].hex()[:32] == "563b27aa0fcf5f8184f39b003ec76b1f"
