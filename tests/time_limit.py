"""A plugin that lets the slow tests end in time on a slow host: ``-p tests.time_limit``.

Tests that would begin after ``--time-limit`` are skipped. Drills and upgrade tests run first, so
they are omitted last. ``--rotate`` selects the module with which the others begin, so that each
commit omits other tests.
"""

import math
import time

import pytest

_ENDS_S = pytest.StashKey[float]()


def pytest_addoption(parser):
    parser.addoption("--time-limit", type=float, default=math.inf, metavar="SECONDS")
    parser.addoption("--rotate", default="0", metavar="COMMIT")


def pytest_configure(config):
    config.stash[_ENDS_S] = time.monotonic() + config.getoption("time_limit")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items, config):
    paths = [item.path for item in items]
    if modules := list(dict.fromkeys(paths)):
        first_module = modules[int(config.getoption("rotate"), 16) % len(modules)]
        start = paths.index(first_module)
        items[:] = items[start:] + items[:start]
    items.sort(key=may_be_omitted)


def may_be_omitted(item):
    return not (item.get_closest_marker("drill") or item.path.parent.name in ("drills", "upgrade"))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if time.monotonic() >= item.config.stash[_ENDS_S]:
        pytest.skip("not run within the time limit")
