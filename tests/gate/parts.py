"""A plugin that selects parts of the slow tests: ``-p tests.gate.parts --part fixed --part 3``.

Each test is in exactly one part. The fixed part runs for each commit, and one of the four quarters.
A test is in the fixed part unless ``rotates`` says otherwise. Tests of Raft, storage, calls,
switches and the machines guard the guarantees, so at least their first case is in the fixed part.
"""

import re
import zlib

import pytest

from tests.gate.groups import group_of
from tests.upgrade.releases import ALL_COMMITS, PREVIOUS_COMMIT

FIXED = "fixed"
QUARTERS = ("1", "2", "3", "4")
PARTS = (FIXED, *QUARTERS)

ROTATING = (
    # The tests of the test tools
    "tests/benchmarks/",
    "tests/chaos/",
    "tests/consensus/testing/test_statemachines.py",
    "tests/differential/",
    "tests/forking/",
    "tests/gate/",
    "tests/lifecycle/defects/",
    "tests/lifecycle/switches/",
    "tests/lifecycle/test_planted_defects.py",
    "tests/lifecycle/test_unattended.py",
    # Further deployment stories
    "tests/consensus/hosting/test_processes.py",
    "tests/deploy/",
    "tests/docs/test_operations.py",
    "tests/docs/test_reading_order.py",
    "tests/examples/",
    "tests/kubernetes/",
    "tests/kvstore/server/test_discovery.py",
    "tests/kvstore/server/test_installers.py",
    "tests/systems/",
    "tests/test_distributions.py",
    # Further cells of a matrix
    "tests/installation/test_matrix.py",
    "tests/networks/test_matrix.py",
    "tests/refactorings/",
    # Command lines, consoles and the manual's site
    "tests/consensus/cli/",
    "tests/consensus/console/",
    "tests/docs/test_site.py",
    "tests/kvstore/cli/",
    "tests/kvstore/console/",
    # Other frameworks and protocols, and comparisons with other programs
    "tests/consensus/runtime/test_log_setups.py",
    "tests/consensus/syncobj/",
    "tests/kvstore/client/",
    "tests/kvstore/embed/",
    "tests/kvstore/interop/",
    "tests/kvstore/v2http/",
    "tests/pki/",
    "tests/statemachines/orm/",
)
NOT_ROTATING = (
    "tests/chaos/rollout/test_example.py",
    "tests/docs/test_guides.py",
    "tests/drills/",
    "tests/examples/test_readme.py",
    "tests/examples/test_tutorial.py",
    "tests/upgrade/",
)
"""A rollout under faults, the drills, the guides and the upgrade from the previous release."""
OLDER_RELEASES = set(ALL_COMMITS) - {PREVIOUS_COMMIT}


def rotates(item, is_first_case):
    if not item.get_closest_marker("slow"):
        return False
    if _uses_release(item, OLDER_RELEASES):
        return True
    if item.nodeid.startswith(NOT_ROTATING) or _uses_release(item, {PREVIOUS_COMMIT}):
        return False
    return not is_first_case or item.nodeid.startswith(ROTATING) or _uses_pysyncobj(item)


def _uses_pysyncobj(item):
    return "pysyncobj" in item.nodeid.lower()


def _uses_release(item, commits):
    parameters = item.callspec.params.values() if hasattr(item, "callspec") else ()
    return any(isinstance(value, str) and value in commits for value in parameters)


def part_of(item, is_first_case):
    """Return the part of a test. A new test moves no other test to another quarter."""
    if not rotates(item, is_first_case):
        return FIXED
    group = re.sub(r"\\+", "/", group_of(item))  # a repeated collection escapes IDs once more
    return QUARTERS[zlib.crc32(group.encode()) % len(QUARTERS)]


def pytest_addoption(parser):
    parser.addoption("--part", action="append", default=[], choices=PARTS)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items, config):
    parts = config.getoption("part") or PARTS
    selected, others, in_fixed_part = [], [], set()
    for item in items:
        function = item.nodeid.partition("[")[0]
        part = part_of(item, is_first_case=function not in in_fixed_part)
        if part == FIXED:
            in_fixed_part.add(function)
        (selected if part in parts else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = selected
