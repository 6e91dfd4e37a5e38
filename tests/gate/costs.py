"""A plugin that records the CPU time and the elapsed time of each test: ``-p tests.gate.costs``.

A test's time includes its fixtures, so the first test of a module pays for the module's servers.
The CPU time includes all descendants of the test's process, except for orphans.
``python -m tests.gate.costs FILE...`` prints the most expensive files of several runs.
"""

import collections
import contextlib
import csv
import os
import sys
import time
from pathlib import Path
from typing import NamedTuple

import pytest

FILES_SHOWN = 10
_TIMES = slice(11, 15)
"""``utime``, ``stime``, ``cutime`` and ``cstime`` in ``/proc/PID/stat``, behind the name."""


class Cost(NamedTuple):
    test: str
    cpu_s: float
    elapsed_s: float


def cpu_s():
    """Return the CPU time of this process, and of its running and ended descendants."""
    own = os.times()
    ended_s = own.children_user + own.children_system
    return time.process_time() + ended_s + _running_descendants_s(os.getpid())


def _running_descendants_s(pid):
    """Return 0 on a system without Linux's ``/proc``."""
    total_s = 0.0
    for child in _children(pid):
        with contextlib.suppress(OSError):  # the child has just ended
            fields = Path(f"/proc/{child}/stat").read_bytes().rpartition(b")")[2].split()
            total_s += sum(map(int, fields[_TIMES])) / os.sysconf("SC_CLK_TCK")
            total_s += _running_descendants_s(child)
    return total_s


def _children(pid):
    children = []
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):  # the thread has just ended
                children += Path(f"/proc/{pid}/task/{thread}/children").read_text().split()
    return set(map(int, children))


class Recorder:
    """Measures in the process that runs a test, and collects in the process that reports."""

    def __init__(self):
        self._costs = []
        self._began_cpu_s = 0.0
        self._began_s = 0.0

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self):
        self._began_cpu_s = cpu_s()
        self._began_s = time.monotonic()
        return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, call):
        report = yield
        if call.when == "teardown":
            report.cpu_s = max(0.0, cpu_s() - self._began_cpu_s)
            report.elapsed_s = time.monotonic() - self._began_s
        return report

    def pytest_runtest_logreport(self, report):
        if hasattr(report, "cpu_s"):
            cost = Cost(report.nodeid, round(report.cpu_s, 3), round(report.elapsed_s, 3))
            self._costs.append(cost)

    def pytest_terminal_summary(self, terminalreporter, config):
        if hasattr(config, "workerinput") or not self._costs:
            return
        write(config.getoption("costs"), self._costs)
        terminalreporter.section("the most expensive files")
        terminalreporter.write_line(most_expensive_files(self._costs))


def pytest_addoption(parser):
    parser.addoption(
        "--costs", type=Path, default=".setup/costs.tsv", help="the file for the costs"
    )


def pytest_configure(config):
    config.pluginmanager.register(Recorder())


def write(path, costs):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w", encoding="utf-8", newline="") as file:
        csv.writer(file, "excel-tab").writerows([Cost._fields, *costs])


def read(path):
    with path.open(encoding="utf-8", newline="") as file:
        rows = list(csv.DictReader(file, dialect="excel-tab"))
    return [Cost(row["test"], float(row["cpu_s"]), float(row["elapsed_s"])) for row in rows]


def most_expensive_files(costs):
    """Return a table of the files with the most CPU time, and the sum of all files."""
    by_file = collections.defaultdict(list)
    for cost in costs:
        by_file[cost.test.partition("::")[0]].append(cost)
    ranked = sorted(by_file.items(), key=lambda item: -sum(cost.cpu_s for cost in item[1]))
    lines = ["  CPU s  elapsed s  tests"]
    for name, group in [*ranked[:FILES_SHOWN], ("all files", costs)]:
        used_s = sum(cost.cpu_s for cost in group)
        elapsed_s = sum(cost.elapsed_s for cost in group)
        lines.append(f"{used_s:7.1f} {elapsed_s:10.1f} {len(group):6}  {name}")
    return "\n".join(lines)


if __name__ == "__main__":
    print(most_expensive_files([cost for name in sys.argv[1:] for cost in read(Path(name))]))
