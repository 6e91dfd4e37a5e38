"""Hooks for all tests: print recorded figures, reset logging, and stop leftover processes.

Text from ``record_property("counted", "one or more lines")`` is printed at the end of every run.
"""

from __future__ import annotations

import gc
import signal
from collections.abc import Iterator
from functools import partialmethod

import pytest
import structlog
from click.testing import CliRunner, Result

from chaos import guardian

# Many classes inherit these from `consensus.testing`, which cannot use this project's markers.
SLOW_CONTRACT_TESTS = {
    "test_another_process_changes_nothing",
    "test_a_killed_restore_leaves_old_or_new",
}


def pytest_configure() -> None:
    """Start the guardian, which stops all child processes even if this run is killed."""
    guardian.start()
    # A background job ignores SIGINT, and so would the programs that tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if hasattr(CliRunner(), "mix_stderr"):  # click 8.1: capture output as later releases do
        CliRunner.__init__ = partialmethod(CliRunner.__init__, mix_stderr=False)
        Result.output = property(lambda result: result.stdout + result.stderr)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leave the tests that need etcd or Go, and the slow contract tests, out of ``make test``."""
    for item in items:
        if item.get_closest_marker("interop") or item.name in SLOW_CONTRACT_TESTS:
            item.add_marker(pytest.mark.slow)


def pytest_collection_finish() -> None:
    """Keep full garbage collections short: they pause all members that run in this process."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def reset_logging() -> Iterator[None]:
    """Reset the logging configuration after each test."""
    yield
    structlog.reset_defaults()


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
