"""Only the table of behaviours says which release has changed something."""

import ast
import re
from itertools import pairwise
from pathlib import Path

from consensus.runtime import behaviours
from consensus.runtime.releases import RELEASES

TABLE = Path(behaviours.__file__)
ROOT = TABLE.parents[2]


def test_no_other_module_compares_with_a_release_number():
    paths = {
        path for name in ("consensus", "statemachines") for path in (ROOT / name).rglob("*.py")
    }
    paths.remove(TABLE.with_name("releases.py"))
    paths.remove(ROOT / "consensus/machines/wrapped.py")  # it checks a release that a user declares
    comparison = re.compile(r"RELEASE_0_(?!3\b)|release(\(\))? [<>=]=? \(\d")  # 0.3 is the default
    assert [path for path in paths if comparison.search(path.read_text("utf-8"))] == []


def test_each_behaviour_has_a_known_release_and_a_reason():
    for entry, following in pairwise([*ast.parse(TABLE.read_text("utf-8")).body, None]):
        if isinstance(entry, ast.AnnAssign):
            assert getattr(behaviours, entry.target.id).since in RELEASES
            assert isinstance(following, ast.Expr), entry.target.id


def test_the_table_lists_each_module_that_emulates_old_behaviour():
    package = ROOT / "consensus"
    marked = {
        path.relative_to(package).as_posix()
        for path in package.rglob("*.py")
        if "Emulated old behaviour:" in path.read_text("utf-8")
    }
    assert marked == set(re.findall(r"^- ``([\w/]+\.py)``", behaviours.__doc__, re.MULTILINE))
