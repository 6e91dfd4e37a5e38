"""Only ``consensus.runtime.system`` knows the differences between systems."""

import re
from pathlib import Path

import pytest

from tests.consensus.client.without_posix import NAMES

ROOT = Path(__file__).parents[2]
PLATFORM_TEST = re.compile(
    r"\bsys\.platform|\bos\.name\b|\bIS_WINDOWS|platform\.system\(\) *[=!i]"
    r"|\b(?:has|get)attr\((?:os|select|selectors|signal|socket|time), \""
)
LACKING_ON_MACOS = re.compile(
    r"(?<!`)\b(?:os\.(?:fdatasync|posix_f|pidfd|eventfd|sched_|pipe2)|select\.epoll|prctl)"
)
LACKING_ON_WINDOWS = re.compile(
    r"(?:import|from) (?:fcntl|grp|pwd|resource|termios|uvloop)\b(?: import|\n)|add_signal_handler|"
    + "|".join(
        rf"(?<![`.\w]){module.__name__}\.(?:{names.replace(' ', '|')})\b"
        for module, names in NAMES.items()
    )
)
FOR_LINUX = (
    *("chaos/", "consensus/testing/disks.py"),
    *("consensus/runtime/system/systemd.py", "consensus/cli/deploy/installation.py"),
)
FOR_UNIX = (
    *("consensus/syncobj/", "consensus/engines/pysyncobj/"),
    *("kvstore/server/", "kvstore/cli/serving.py", "kvstore/launcher.py"),
)


@pytest.mark.parametrize(
    ("pattern", "exempt"),
    [
        (PLATFORM_TEST, ("chaos/guardian.py",)),
        (LACKING_ON_MACOS, FOR_LINUX),
        (LACKING_ON_WINDOWS, FOR_LINUX + FOR_UNIX),
    ],
    ids=["tests of the platform", "calls that macOS lacks", "calls that Windows lacks"],
)
@pytest.mark.slow_variants
def test_only_one_package_has(pattern, exempt):
    found = {
        path.relative_to(ROOT).as_posix(): match[0]
        for package in ("consensus", "statemachines", "kvstore", "chaos")
        for path in (ROOT / package).rglob("*.py")
        if (match := pattern.search(path.read_text(encoding="utf-8")))
    }
    own = {name for name in found if name.startswith("consensus/runtime/system/")}
    assert own
    assert {name: found[name] for name in found.keys() - own if not name.startswith(exempt)} == {}
