"""An operator without ``raftyard switch``, who restarts members and follows their status."""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Iterator

from consensus import Health
from consensus.problems import Code, Problem
from consensus.testing.lifecycle import calls
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.run import MemberState
from tests.lifecycle.rollouts.run import RolloutRun
from tests.lifecycle.switches.programs import SHOPS, Program
from tests.lifecycle.switches.recovery import BLAMING_CODE, PROGRAM, Advice, Operator, Remedy

FAILURES = (Code.ROLLOUT_FAILED, Code.MIGRATION_FAILED, *BLAMING_CODE)
"""A rolling restart stops at these problems."""
POLL_S = 0.05

FIRST_NAMED = re.compile(rf"Restart (?P<member>\w+) next, with {PROGRAM}")
ANY_NAMED = re.compile(r"Restart (?P<member>\w+) with that program")
OWN = re.compile(rf"(this member|, or) with {PROGRAM}")
NO_WAY_BACK = "Switch to a corrected program"
AGAIN = "To try again, restart this member"


class Installer(Operator):
    """``goes_back`` says whether it abandons a rollout, or completes it."""

    _run: RolloutRun

    def __init__(self, run: RolloutRun) -> None:
        super().__init__(run)
        self._is_passive = False

    # -- waiting -------------------------------------------------------------------------------

    @contextlib.contextmanager
    def passive(self) -> Iterator[None]:
        """Follow no advice, because the group must need none."""
        was_passive = self._is_passive
        self._is_passive = True
        try:
            yield
        finally:
            self._is_passive = was_passive

    def keep_calling(self) -> None:
        self._load.keep_calling()

    def intervene(self) -> None:
        if self._is_passive:
            self.keep_calling()
        else:
            super().intervene()

    def failures(self) -> list[Problem]:
        """Return the problems of all members at which a rolling restart stops."""
        problems = self._run.problems().values()
        return [problem for own in problems for problem in own if problem.code in FAILURES]

    def require_service(self) -> None:
        """Wait until a client's command is acknowledged."""
        run = self._run
        shop = max(run.subjects.keys() & SHOPS.keys())
        label = run.switch_state().label
        places = [at for at, name in enumerate(run.members) if run.installed[name].label == label]

        def unanswered() -> str:
            sell = calls.command(run, shop, "sell", {"item": 1}, "sync_client", min(places or [0]))
            return "" if sell() else run.describe()

        with self.passive():
            run.until(4, "group takes no command", unanswered)

    def await_ready(self, member: MemberState) -> bool:
        """Return True when a member that has just started is ready, and False after a failure."""
        run = self._run
        is_ready = False

        def unready() -> str:
            nonlocal is_ready
            if member.name not in run.group.replicas:  # its start has failed
                return ""
            health = self._probe(member)
            is_ready = health.ready
            return "" if is_ready or self.failures() else f"{health}; {run.describe()}"

        with self.passive():
            run.until(4, "member does not become ready", unready)
        return is_ready

    def await_preparation(self, member: MemberState, elections: float) -> None:
        """Wait for a short time, in which a member that has just started may become ready."""
        run = self._run
        ends_s = time.monotonic() + elections * run.election_s
        while time.monotonic() < ends_s and run.group.is_live(member.name):
            self.keep_calling()
            if self._probe(member).ready or self.failures():
                return
            run.check_members()
            time.sleep(POLL_S)

    def _probe(self, member: MemberState) -> Health:
        health = self._run.group.replicas[member.name].health(self._run.election_s)
        if health.ready:
            self._run.check_next_may_stop(member)
        return health

    # -- following the status ------------------------------------------------------------------

    def _advice_of(self, name: str, problem: Problem) -> list[Advice]:
        own = self._run.installed[name]
        text = f"{problem.text} {problem.remedy}"
        former = OWN.search(text)
        if problem.code is Code.ROLLOUT_FAILED and NO_WAY_BACK in text:
            return [Advice(Remedy.AFTER_FAILED_MIGRATION, name)]
        if problem.code is Code.ROLLOUT_FAILED:
            if former and (self.goes_back or not (own.is_bad or AGAIN in text)):
                return [Advice(Remedy.START, name, former["label"])]
            return [Advice(Remedy.CORRECT if own.is_bad else Remedy.DEPLOY_AGAIN, name)]
        if problem.code is not Code.ROLLOUT_OPEN:
            return super()._advice_of(name, problem)
        if named := FIRST_NAMED.search(text):
            return [Advice(Remedy.CONTINUE, named["member"], named["label"])]
        named = ANY_NAMED.search(text)
        if named and not (self.goes_back or own in self._run.refused):
            return [Advice(Remedy.CONTINUE, named["member"], own.label)]
        return [Advice(Remedy.CONTINUE, name, former["label"])] if former else []

    def _pause_s(self, advice: Advice) -> float:
        """A rolling restart does not pause between two members."""
        is_restart = advice.remedy in (Remedy.CONTINUE, Remedy.START, Remedy.CORRECT)
        return POLL_S if is_restart else super()._pause_s(advice)

    def _follow(self, first: Advice, *others: Advice) -> None:
        run = self._run
        match first.remedy:
            case Remedy.CONTINUE:
                self._install([first.member], run.program(first.label))
            case Remedy.DEPLOY_AGAIN:
                run.counts["event aborted rollout repeated"] += 1
                self._restart([first.member], run.installed[first.member])
            case Remedy.AFTER_FAILED_TRIAL:
                raise Violation(4, "advice needs raftyard switch", run.describe())
            case _:
                super()._follow(first, *others)

    def _deploy(self, program: Program) -> str:
        """Restart the members of a bad release. The status names the others."""
        run = self._run
        self.goes_back = False
        names = [member.name for member in run.staying()]
        bad = [it for it in names if run.installed[it].is_bad]
        others = [it for it in names if run.installed[it] != program]
        self._restart(names if program.pinned else bad or others[:1], program)
        return ""
