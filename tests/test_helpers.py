"""Helpers that several tests share are in helper modules."""

import re
from pathlib import Path

TESTS = Path(__file__).parent
IMPORT = re.compile(r"^ *(?:from|import) (?:tests\b|\.)[^(\n]*(?:\([^)]*)?", re.MULTILINE)
RUN_OTHER_TESTS = {
    "known_bugs.py",
    "sample.py",
    "test_distributions.py",
    "test_rare_checkpoints.py",
}
"""These files run the tests of other files, with a planted bug or in another environment."""


def test_no_file_imports_a_test_file() -> None:
    imports = [
        f"{path.relative_to(TESTS)}: {statement}"
        for path in TESTS.rglob("*.py")
        if path.name not in RUN_OTHER_TESTS
        for statement in IMPORT.findall(path.read_text(encoding="utf-8"))
        if re.search(r"\btest_", statement)
    ]
    assert not imports, "move the imported names into a helper module"
