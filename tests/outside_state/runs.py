"""Runs programs through a restart, a rebuild and a rollout, and says what went wrong.

Variables outside the instance survive as long as their process. So each step has new processes,
which all programs share.
"""

import contextlib
import json
import os
import re
import subprocess
import sys

from tests.outside_state import builds
from tests.outside_state.member import TIMEOUT_S
from tests.outside_state.programs import COMPILED, HEADER, NOTE
from tests.ports import reserved_addresses
from tests.upgrade.releases import ROOT
from tests.waiting import wait_until_sync

TOGETHER_MAX = 20
"""Programs in one module or group."""


class MemberError(Exception):
    """A function of ``member`` has raised an exception."""


class Member(contextlib.AbstractContextManager):
    def __init__(self, paths, label="one"):
        command = [sys.executable, "-m", "tests.outside_state.member", *paths]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        variables = os.environ | {"SHOP_LABEL": label}
        self._process = subprocess.Popen(command, cwd=ROOT, env=variables, text=True, **pipes)
        self.warnings = []

    def __call__(self, *request):
        print(json.dumps(request), file=self._process.stdin, flush=True)
        answer = json.loads(self._process.stdout.readline())
        self.warnings += answer["warnings"]
        if "error" in answer:
            raise MemberError(answer["error"])
        return answer["result"]

    def __exit__(self, *exc_info):
        self._process.kill()
        self._process.communicate()


def install_all(root, programs):
    """Return the directories for ``sys.path``, and the module of each program.

    Only compiled programs share their modules, so that no other can hide a gap in the search.
    """
    bundles = {}
    for program in programs:
        is_compiled = program.installation in COMPILED
        key = (program.installation, bool(program.kind)) if is_compiled else program
        parts = bundles.setdefault(key, [[]])
        if len(parts[-1]) == TOGETHER_MAX:
            parts.append([])
        parts[-1].append(program)
    paths, modules = {}, {}
    for bundle in (each for parts in bundles.values() for each in parts):
        number, installation, *_ = bundle[0]
        machines, helpers = map("".join, zip(*(each.texts() for each in bundle), strict=True))
        texts = {"machines": HEADER + machines, "helpers": HEADER + NOTE + helpers}
        sources = {
            f"{name}{number}": re.sub(r"\bhelpers\b", f"helpers{number}", text)
            for name, text in texts.items()
        }
        paths[installation] = builds.install(root, installation, sources)
        modules |= dict.fromkeys(bundle, f"machines{number}")
    if compiled := [paths[each] for each in COMPILED if each in paths]:
        builds.compile_all(*compiled)
    return list(paths.values()), modules


class Run:
    """The installed programs, and what they have done so far.

    Attributes:
        failures: each broken expectation.
        losses: the programs that have lost data, with or without a report.
    """

    def __init__(self, root, programs):
        self._root, self._round = root, 0
        self._paths, self._modules = install_all(root, programs)
        self.failures, self.losses = [], set()

    def _start(self, member, group, name, addresses, programs):
        machines = {each.machine: self._modules[each] for each in programs}
        directory = self._root / f"{self._round}-{group}-{name}"
        member("start", group, name, addresses, str(directory), machines)

    def restart_each(self):
        """Give each program a group of one member. Return those without an error or a problem."""
        addresses = {"a": reserved_addresses(1)[0]}

        def live(member, program, *steps):
            state, errors, member.warnings = None, [], []
            try:
                self._start(member, program.machine, "a", addresses, [program])
                try:
                    for step in steps:
                        state = member(step, [program.machine])
                finally:
                    errors += member("problems", program.machine)
                    member("call", program.machine, "stop")
            except MemberError as error:
                errors.append(str(error))
            return state, errors, member.warnings

        with Member(self._paths) as member:
            first = {each: live(member, each, "add", "read") for each in self._modules}
        with Member(self._paths) as member:
            for program, (before, errors, warnings) in first.items():
                after, later_errors, _ = live(member, program, "read")
                reports = [*errors, *_about(program, warnings)]
                self._judge(program, "restart", before is None or after != before, reports)
                if not program.kind or program.must_be_stored:
                    self._expect_none(program, errors + later_errors)
                    self._expect_none(program, [it for it in warnings if "not saved" in it])
                if not (program.kind or program.may_warn):
                    self._expect_none(program, _about(program, warnings))
        return [program for program, (_, errors, _) in first.items() if not errors]

    def rebuild_and_roll_out(self, programs):
        """Rebuild one of three members. Then give the harmless programs a new label."""
        self._round += 1
        groups = {
            "harmless": [each for each in programs if not each.kind],
            "others": [each for each in programs if each.kind],
        }
        groups = {group: each for group, each in groups.items() if each}
        addresses = {it: dict(zip("abc", reserved_addresses(3), strict=True)) for it in groups}
        machines = [each.machine for each in programs]
        with contextlib.ExitStack() as processes:
            members = {}

            def restart(name, label):
                if name in members:
                    for group in groups:
                        members[name]("call", group, "stop")
                    self._expect_none(name, [] if label == "one" else _unsaved(members[name]))
                members[name] = processes.enter_context(Member(self._paths, label))
                for group, each in groups.items():
                    self._start(members[name], group, name, addresses[group], each)

            for name in "abc":
                restart(name, "one")
            members["a"]("add", machines)
            before = members["a"]("read", machines)
            restart("c", "one")
            for group in groups:
                members["c"]("call", group, "wait_ready")
                _retry(members["c"], "call", group, "rebuild")
            after = members["c"]("read", machines)
            for each in programs:
                is_lost = before[each.machine] != after[each.machine]
                self._judge(each, "rebuild", is_lost, _about(each, members["a"].warnings))

            if groups.pop("others", None):
                for member in members.values():
                    member("call", "others", "stop")
                    member.warnings = []
            if groups:
                for name in "abc":
                    restart(name, "two")
                    wait_until_sync(
                        lambda name=name: members[name]("is_ready", "harmless"), TIMEOUT_S
                    )
                for member in members.values():
                    _wait_until_no_problem(member)
                    now = member("read", [each.machine for each in groups["harmless"]])
                    self._expect_none("the rollout", [*now.items() - before.items()])

    def _judge(self, program, step, is_lost, reports):
        if is_lost:
            self.losses.add(program)
            is_named = any(program.variable in each for each in reports)
            if not (program.kind and is_named) or program.must_be_stored:
                self.failures.append(f"{program} loses data in a {step}; reports: {reports}")

    def _expect_none(self, subject, found):
        self.failures += [f"{subject}: {each}" for each in found]


def _about(program, warnings):
    return [each for each in warnings if program.machine in each]


def _unsaved(member):
    return [each for each in member.warnings if "not saved" in each]


def _retry(member, *request):
    """A rebuild is rejected until the leader has heard of the restarted member."""
    errors = []

    def succeeds():
        try:
            member(*request)
        except MemberError as error:
            errors[:] = [error]
            if not str(error).startswith("GroupUnhealthy"):
                raise
            return False
        return True

    wait_until_sync(succeeds, TIMEOUT_S, what=errors)


def _wait_until_no_problem(member):
    problems = []

    def has_none():
        problems[:] = member("problems", "harmless")
        return not problems

    wait_until_sync(has_none, TIMEOUT_S, what=problems)


def run(root, programs):
    """Return the finished ``Run``."""
    done = Run(root, programs)
    remaining = done.restart_each()
    for first in range(0, len(remaining), TOGETHER_MAX):
        done.rebuild_and_roll_out(remaining[first : first + TOGETHER_MAX])
    return done
