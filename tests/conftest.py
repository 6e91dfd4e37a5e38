"""Hooks for all tests: select them, print figures, reset logging, and stop leftover processes.

Text from ``record_property("counted", "one or more lines")`` is printed at the end of every run.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import inspect
import logging
import math
import re
import signal
from collections.abc import AsyncIterator, Generator, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import hypothesis
import pytest
import structlog

from chaos import guardian
from consensus.machines.source.distributions import RELEASE_NAMES
from consensus.runtime.logerrors import OWN_PACKAGES
from consensus.runtime.system import IS_LINUX, shortage
from tests.gate.groups import shares_fixture
from tests.leftovers import nothing_left
from tests.ports import RESERVED

if TYPE_CHECKING:
    from tests.forking.popen import Forking

# Many classes inherit these from `consensus.testing`, which cannot use this project's markers.
SLOW_CONTRACT_TESTS = {
    "test_another_process_changes_nothing",
    "test_a_killed_restore_leaves_old_or_new",
    "test_a_killed_command_takes_effect_once",
}
collect_ignore = [] if IS_LINUX else ["chaos"]
SLOW_MODULE = re.compile(rb"^pytestmark = \[?pytest\.mark\.(slow|interop)\b", re.MULTILINE)
_FORKING = pytest.StashKey["Forking"]()

# The oldest supported Hypothesis has no profile for CI, and fails an example that takes 200 ms.
hypothesis.settings.register_profile(
    "no deadline", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("no deadline")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--new-interpreters", action="store_true", help="fork no program of a test")


def pytest_configure() -> None:
    """Start the guardian, which stops all child processes even if this run is killed."""
    guardian.start()
    # A background job ignores SIGINT, and so would the programs that tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def selects_essential_tests(config: pytest.Config) -> bool:
    return config.getoption("markexpr") == "not slow"


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exempt modules and tests from garbage collections, which pause members in this process."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(
    item: pytest.Item, nextitem: pytest.Item | None
) -> Generator[None, object, object]:
    """Also exempt what remains after a module, such as caches and modules that it has imported.

    Otherwise each full collection takes longer than the previous one, and one follows every
    asynchronous test. All fixtures of the module have ended here, so their objects are freed.
    """
    result = yield
    if nextitem is not None and nextitem.path != item.path:
        gc.collect()
        gc.freeze()
    return result


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let one process compile a module and its imports. The others then read the bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as source:
        fcntl.flock(source, fcntl.LOCK_EX)
        report = yield
    if not IS_LINUX and "UnsupportedSystem" in report.longreprtext:
        report.outcome, report.longrepr = "skipped", (str(collector.path), 1, "chaos needs Linux")
    return report


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not compile and import a module if all of its tests would be deselected."""
    if not selects_essential_tests(config) or not collection_path.match("test_*.py"):
        return None
    return True if SLOW_MODULE.search(collection_path.read_bytes()) else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item], config: pytest.Config) -> None:
    mark_slow_tests(items)
    are_short = selects_essential_tests(config)
    group_by_module(item for item in items if are_short or shares_fixture(item))


def mark_slow_tests(items: list[pytest.Item]) -> None:
    """Mark the tests that need etcd or Go, the slow contract tests, and ``slow_variants``."""
    represented: set[str] = set()
    for item in items:
        if item.get_closest_marker("interop") or item.name in SLOW_CONTRACT_TESTS:
            item.add_marker(pytest.mark.slow)
        if item.get_closest_marker("slow_variants") and not item.get_closest_marker("slow"):
            function = item.nodeid.partition("[")[0]
            if function in represented:
                item.add_marker(pytest.mark.slow)
            represented.add(function)


def group_by_module(items: Iterable[pytest.Item]) -> None:
    """Run each module in one process, so that the servers of its fixtures start once."""
    for item in items:
        if not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(item.nodeid.partition("::")[0]))


@pytest.fixture(scope="session", autouse=True)
def forking(pytestconfig: pytest.Config) -> Iterator[Forking | None]:
    """Fork the programs that tests start; see ``tests/forking``."""
    if not IS_LINUX or pytestconfig.getoption("new_interpreters", True):
        yield None
        return
    from tests.forking.popen import Forking

    with contextlib.closing(Forking()) as pytestconfig.stash[_FORKING]:
        yield pytestconfig.stash[_FORKING]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Decide about forks before the first fixture, which may belong to the module."""
    if forking := item.config.stash.get(_FORKING, None):
        forking.enabled = not item.get_closest_marker("new_interpreter")


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Release a module's ports. A module fixture would keep all of its tests in one process."""
    if nextitem is None or nextitem.path != item.path:
        RESERVED.release()


@pytest.fixture
async def checked_loop() -> AsyncIterator[None]:
    async with nothing_left():
        yield


@pytest.fixture(autouse=True)
def check_leftovers(request: pytest.FixtureRequest) -> None:
    """Fail a test that leaves a task or an unhandled error, after its other fixtures have ended."""
    if inspect.iscoroutinefunction(inspect.unwrap(request.function)):
        request.getfixturevalue("checked_loop")


@pytest.fixture(autouse=True)
def reset_logging() -> Iterator[None]:
    """Reset the logging configuration after each test."""
    yield
    structlog.reset_defaults()
    for name in OWN_PACKAGES:
        logging.getLogger(name).setLevel(logging.NOTSET)


@pytest.fixture(autouse=True)
def forget_release_names() -> None:
    """Unrelated tests use the same labels, and messages would show an earlier test's name."""
    RELEASE_NAMES.clear()


@pytest.fixture(autouse=True)
def forget_shortage() -> None:
    """A member would report that an earlier test has just used up all file descriptors."""
    shortage._seen_s = -math.inf


@pytest.fixture(autouse=True)
def restore_signal_handlers() -> Iterator[None]:
    """Commands that tests call in this process set handlers, which would ignore Ctrl-C."""
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)}
    yield
    for number, handler in handlers.items():
        signal.signal(number, handler)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print every figure that tests recorded."""
    counted = [
        (report.nodeid, str(text))
        for outcome in ("passed", "failed")
        for report in terminalreporter.getreports(outcome)
        if isinstance(report, pytest.TestReport) and report.when == "call"
        for name, text in report.user_properties
        if name == "counted"
    ]
    if counted:
        terminalreporter.section("what tests counted")
    for nodeid, text in counted:
        terminalreporter.write_line(nodeid)
        for line in text.splitlines():
            terminalreporter.write_line(f"  {line}")
