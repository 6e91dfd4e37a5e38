"""Builds the report of a group on one member.

Once a second, each member sends its details to the leader, which answers with its view of all
members. So every member has a recent report, also for metrics and after the leader is lost. Nothing
of this is logged or stored. Without an answer, a member reports what its own connections show.
While nothing changes, the exchanges pause; see ``idle``.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from time import monotonic
from typing import TYPE_CHECKING, Final

import attrs

from consensus import __version__
from consensus.deployment.switch.messages import needed_label
from consensus.deployment.switch.rules import latest_state
from consensus.errors import ConsensusError, EventsCompacted
from consensus.hosting.status import idle
from consensus.hosting.status.failing_timers import failing_timers
from consensus.hosting.status.lagging import LaggingMembers
from consensus.hosting.status.membership import (
    awaits_first_connection,
    halt_notice_of,
    lasting_failure,
    refusal_of,
    removal,
)
from consensus.hosting.status.slow_peers import SlowPeers, keeps_up
from consensus.problems import Code, Problem
from consensus.report import (
    CommandCounts,
    ConsumerReport,
    FailingTimer,
    GroupReport,
    Histogram,
    MemberDetails,
    MemberView,
    PendingTimer,
    SlowCall,
)
from consensus.report.records import shortened_key
from consensus.report.serialization import from_json, to_json
from consensus.runtime.stats import Durations
from consensus.services.service import LeaderRequest
from consensus.types import EngineStatus, Member, NodeId

if TYPE_CHECKING:
    from consensus.hosting.runner import Runner

REQUEST: Final = LeaderRequest(b"report ", is_compressed=True)
INTERVAL_S: Final = 1.0
ASK_TIMEOUT_S: Final = 1.0
SILENCE_S: Final = 3.0
"""A member that has sent nothing for this time is unreachable, and a view this old is not used."""
NEXT_TIMERS: Final = 10


class Reporter:
    """Knows the latest details of all members. It is used in the event loop of ``runner``."""

    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._started_s = monotonic()
        self._heard: dict[NodeId, tuple[float, MemberDetails]] = {}
        """The details of each other member, after the time at which it has taken them."""
        self._leaders_view: tuple[float, tuple[MemberView, ...]] = -math.inf, ()
        self._exchanged: tuple[MemberDetails, idle.View] | None = None
        """What the last exchange has sent and received, without times. None if it has failed."""
        self._told: dict[NodeId, idle.View] = {}
        """The last answer to each follower."""
        self._watches = idle.ReportWatches(lambda: runner.node.engine, SILENCE_S)
        self._slow_peers = SlowPeers(lambda: runner.node.engine, SILENCE_S)
        self._paused_index = 0
        self._paused_since_s = 0.0
        self._stalled: dict[tuple[str, str, int], float] = {}
        """Since when a consumer, named with its machine and its position, has had a lag."""

    async def run(self) -> None:
        """Exchange details with the leader and observe the consumers, until cancelled."""
        self._started_s = monotonic()
        lagging = LaggingMembers(
            lambda: ((at_s, each.applied_index) for at_s, each in self._heard.values())
        )
        self._runner.node.group.is_other_behind = lagging.is_any_behind
        with self._watches.checking():
            await self._keep_current()

    async def _keep_current(self) -> None:
        while True:
            await asyncio.sleep(INTERVAL_S)
            before = self._exchanged
            await self.refresh()
            self._consumers()
            self._slow_peers.observe()
            if self._watches:
                self._confirm_unchanged()
                self._watches.end_outdated(self._own_view(self._runner.status().engine))
            while before and before == self._exchanged and await self._watch(*before):
                await self.refresh()

    async def _watch(self, sent: MemberDetails, view: idle.View) -> bool:
        """Wait until the next exchange is due. Return False if the group cannot be watched."""

        def has_news() -> bool:
            self._confirm_unchanged()
            return idle.timeless(self.details()) != sent

        watches = self._watches
        return watches.can_watch(view) and await watches.watch(view, has_news, INTERVAL_S)

    def _confirm_unchanged(self) -> None:
        """Renew what is known about watched members, as an exchange would."""
        for name, heard_s in self._watches.confirmations():
            received_s, view = self._leaders_view
            if name == self._runner.node.engine.status().leader:
                self._leaders_view = max(received_s, heard_s), view
            checked_s = heard_s - INTERVAL_S  # a later change may not have been sent yet
            if name in self._heard and self._heard[name][0] < checked_s:
                taken_s, details = self._heard[name]
                self._heard[name] = checked_s, idle.later(details, checked_s - taken_s)

    async def refresh(self, timeout_s: float | None = None) -> None:
        """Ask for the leader's view, and keep the former one if no answer comes."""
        engine = self._runner.node.engine
        self._exchanged = None
        if engine.status().leader == engine.node_id:
            return
        with contextlib.suppress(ConsensusError):
            details = self.details()
            request = engine.node_id, to_json(details)
            timeout_s = timeout_s or engine.scaled_timeout_s(ASK_TIMEOUT_S)
            answer = await REQUEST.ask(engine, request, timeout_s)
            now_s = monotonic()
            members = from_json(tuple[MemberView, ...], answer)
            self._leaders_view = now_s, members
            self._exchanged = idle.timeless(details), idle.timeless_view(members)
            self._heard |= {
                member.name: (now_s - member.details.age_s, member.details)
                for member in members
                if member.details
            }

    def answer(self, request: bytes) -> bytes:
        """Take a member's details, and return this leader's view."""
        name, fields = REQUEST.decode(request)
        status = self._runner.status().engine
        details = from_json(MemberDetails, fields)
        # A member that is behind does not know how much the group has committed.
        self._heard[name] = monotonic(), attrs.evolve(details, commit_index=status.commit_index)
        self._confirm_unchanged()
        view = self._told[name] = self._own_view(status)
        if self._watches:
            self._watches.end_outdated(view)
        return REQUEST.encode(to_json(view), request)

    async def answer_watch(self, request: bytes) -> bytes:
        """Answer when the follower's view is outdated. A request ends its previous watch."""
        name, begins = idle.WATCH_REQUEST.decode(request)
        self._watches.release(name)
        if begins:
            await self._watches.hold(name, self._told.get(name, ()))
        return idle.WATCH_REQUEST.encode(None)

    def report(self) -> GroupReport:
        """Return the report with what this member knows now. It asks nobody."""
        node = self._runner.node
        status = self._runner.status().engine
        self._confirm_unchanged()
        received_s, members = self._leaders_view
        machine = node.group.machine
        is_current = monotonic() - received_s < node.engine.scaled_timeout_s(SILENCE_S)
        leads = status.leader == status.node_id
        has_view = any(
            member.name == status.leader and member.role == "leader" for member in members
        )
        if leads or not (is_current and has_view):
            members = self._own_view(status)
        else:
            members = tuple(map(self._with_own_knowledge, members))
        progress = node.group.switch_reports.members()
        switch = latest_state(progress)
        answering = {member.name for member in members if member.reachable is not False}
        learners = {member.id for member in status.members if member.learner}
        return GroupReport(
            status.node_id,
            status.leader,
            status.term,
            members,
            from_leader=leads or (is_current and has_view),
            time_ms=node.date_ms(),
            active_release=node.group.activation.reported_release(
                node.group.parts.applier.applied.index
            ),
            consumers=self._consumers(),
            timers_pending={
                name: len(timers.pending) - timers.kept_count
                for name, timers in machine.schedule.timers.items()
            },
            timers_kept=sum(timers.kept_count for timers in machine.schedule.timers.values()),
            next_timers=self.timers(0, NEXT_TIMERS),
            label=switch.label,
            next_label=switch.target,
            switch_index=switch.step_index,
            is_migrating=switch.is_migrating,
            switch_open_s=node.group.switch_reports.open_s(),
            needed_label=needed_label(progress, {status.node_id, *answering} - learners),
            jobs=self._jobs(),
        )

    def gauges(self, metric: str) -> list[tuple[str, str, float]]:
        """Return the machine, label and value of each sample that machines have for a metric."""
        node = self._runner.node
        return [
            (machine, label, value)
            for machine, adapter in node.group.router.with_methods.items()
            for name, label, value in adapter.machine._raftyard_gauges(node.clock_ms())
            if name == metric
        ]

    def _jobs(self) -> dict[str, dict[str, int]]:
        jobs: dict[str, dict[str, int]] = {}
        for machine, state, count in self.gauges("jobs"):
            jobs.setdefault(machine, {})[state] = int(count)
        return jobs

    def _with_own_knowledge(self, member: MemberView) -> MemberView:
        """Complete the leader's view. Voters that reach only the leader cannot replace it.

        A voter counts only after a first connection. Waiting for a failure instead would promise
        failover just after a join, when installers check it. A lost connection has a grace period,
        because the leader may be about to report that the voter is down.
        """
        engine = self._runner.node.engine
        notice = member.halt_notice or halt_notice_of(engine, member.name)
        member = attrs.evolve(member, details=self._details_of(member.name), halt_notice=notice)
        failure = lasting_failure(engine, member.name, engine.scaled_timeout_s(SILENCE_S))
        if not (member.reachable and (failure or awaits_first_connection(engine, member.name))):
            return member
        voters = {each.id for each in engine.status().members if not each.learner}
        if not {engine.node_id, member.name} <= voters:
            return member
        if not failure:
            return attrs.evolve(member, available=False)
        refusal = (
            f"the leader reaches it, but {engine.node_id} cannot connect to {member.address}: "
            f"{failure}. Check the firewall between these two members"
        )
        return attrs.evolve(member, available=False, refusal=refusal)

    def seen_by_leader(self) -> MemberView | None:
        """Return this member in the leader's view, if this member has a recent one."""
        engine = self._runner.node.engine
        received_s, members = self._leaders_view
        if monotonic() - received_s >= engine.scaled_timeout_s(SILENCE_S):
            return None
        return next((member for member in members if member.name == engine.node_id), None)

    def is_behind_leader(self) -> bool:
        """Return whether the leader finds this member unavailable only because of its log."""
        seen = self.seen_by_leader()
        if seen is None or seen.details is None or seen.available or not seen.reachable:
            return False
        silence_s = self._runner.node.engine.scaled_timeout_s(SILENCE_S)
        return seen.details.has_state and not _has_stopped(seen.details, silence_s)

    def has_told_state(self, name: NodeId) -> bool:
        """Return whether another member has said in its last details that it has its state."""
        if name not in self._heard:
            return False
        _, details = self._heard[name]
        return details.has_state

    def timers(self, offset: int, limit: int) -> tuple[PendingTimer, ...]:
        """Return a part of the pending timers. The work grows with ``offset + limit`` only."""
        machine = self._runner.node.group.machine
        offset_ms = machine.time.offset_ms
        machines = machine.schedule.timers
        first = sorted(
            (clock_ms + offset_ms, name, timers.pending[number])
            for name, timers in machines.items()
            for clock_ms, number in timers.earliest(offset_ms, offset + limit)
        )
        return tuple(
            PendingTimer(
                name, timer.method, shortened_key(timer.key), due_ms, timer.every_ms / 1000
            )
            for due_ms, name, timer in first[offset : offset + limit]
        )

    def _own_view(self, status: EngineStatus) -> tuple[MemberView, ...]:
        members = sorted(status.members, key=lambda member: member.id)
        return tuple(self._member(member, status) for member in members)

    def _member(self, member: Member, status: EngineStatus) -> MemberView:
        name = member.id
        engine = self._runner.node.engine
        details = self._details_of(member.id)
        is_own = name == status.node_id
        leads = status.leader == status.node_id
        silence_s = engine.scaled_timeout_s(SILENCE_S)
        reachable, contact_s = self._contact(name, details, hears_it=leads or is_own)
        if member.learner:
            role = "learner"
        elif name == status.leader:
            role = "leader"
        else:
            role = "follower"
        matches = engine.match_indexes() if leads else None
        # Details can be a second old. A leader knows at once when it can rely on a member again.
        has_state = matches is not None and name in matches
        lag = None
        if details and details.age_s < silence_s:
            lag = max(0, details.commit_index - details.applied_index)
            has_state |= details.has_state
            if is_own and not member.learner:
                role = details.role
        elif matches and name in matches:
            lag = max(0, matches.get(status.node_id, 0) - matches[name])
        else:
            if details:
                lag = max(0, status.commit_index - details.applied_index)
            has_state = matches is None or monotonic() - self._started_s < silence_s
        is_stopped = details is not None and _has_stopped(details, silence_s)
        available = bool(reachable) and has_state and not is_stopped and keeps_up(engine, name)
        release = __version__ if is_own else (engine.peer_releases() or {}).get(name, "")
        refusal = refusal_of(engine, name) if reachable is False else ""
        problem = None
        if leads and not (available or is_stopped or is_own):
            problem = self._slow_peers.problem(member, details, self._runner.node)
        return MemberView(
            name,
            member.address,
            role,
            release,
            reachable,
            available,
            contact_s,
            lag,
            details,
            refusal,
            problem,
            halt_notice_of(engine, name),
        )

    def _contact(
        self, name: NodeId, details: MemberDetails | None, *, hears_it: bool
    ) -> tuple[bool | None, float | None]:
        """Return ``reachable`` and ``last_contact_s``.

        ``hears_it`` tells whether the member's details come to this member directly. Otherwise only
        an engine that counts its traffic knows whether the member answers.
        """
        engine = self._runner.node.engine
        now_s = monotonic()
        traffic = engine.stats().peers.get(name)
        silence_s = engine.scaled_timeout_s(SILENCE_S)
        contacts_s = [details.age_s] if details else []
        if traffic and traffic.received_s is not None:
            contacts_s.append(now_s - traffic.received_s)
        contact_s = min(contacts_s, default=None)
        if contact_s is not None and (traffic or hears_it):
            is_connected = traffic is None or traffic.connected
            return contact_s < silence_s and is_connected, contact_s
        if (traffic or hears_it) and now_s - self._started_s > silence_s:
            return False, contact_s
        return None, contact_s

    def _details_of(self, name: NodeId) -> MemberDetails | None:
        if name == self._runner.node.engine.node_id:
            own = self.details()
            if isolation := self._runner.isolation():  # outdated once a leader could receive it
                return attrs.evolve(own, problems=(isolation, *own.problems))
            return own
        if name not in self._heard:
            return None
        taken_s, details = self._heard[name]
        return attrs.evolve(details, age_s=monotonic() - taken_s)

    def details(self) -> MemberDetails:
        """Return what this member says about itself."""
        runner = self._runner
        node = self._runner.node
        status = runner.own_status()
        query = node.queries.long_query()
        if status.paused_index != self._paused_index:
            self._paused_index = status.paused_index
            self._paused_since_s = monotonic()
        return MemberDetails(
            status.engine.role.value,
            status.engine.term,
            status.engine.commit_index,
            status.applied_index,
            uptime_s=monotonic() - self._started_s,
            halted=status.halted,
            paused_index=status.paused_index,
            paused_s=monotonic() - self._paused_since_s if status.paused_index else 0.0,
            versions=dict(status.versions),
            problems=(*removal(status), *map(Problem.of, status.problems)),
            has_state=node.engine.has_state and not runner.is_catching_up,
            leader_priority=status.engine.details.get("leader_priority", 0),
            backup=runner.backups.status() if runner.backups else None,
            running_query=query.name if query else "",
            running_query_s=query.seconds if query else 0.0,
            slow_calls=tuple(
                SlowCall(*method, count)
                for method, count in sorted(node.group.slow_calls().items())
            ),
            commands=tuple(
                CommandCounts(machine, method, *counts)
                for (machine, method), counts in sorted(node.group.command_stats().items())
            ),
            failing_timers=failing_timers(node.group.machine.schedule),
            call_seconds=_histogram(runner.link.stats.commands),
            query_seconds=_histogram(runner.link.stats.queries),
            label=node.group.gate.label,
            trial=node.group.gate.trial.value,
            trial_omission=node.group.gate.trials.omission,
            kept_backup=node.group.switch_reports.own.backup_path,
            preparation=node.group.rollout.shown_preparation.value,
            preparation_s=node.group.rollout.preparation_s,
            log_sync_seconds=_histogram(node.engine.stats().log_syncs),
        )

    def _consumers(self) -> tuple[ConsumerReport, ...]:
        """Return the consumers, and note the positions at which they have a lag."""
        node = self._runner.node
        now_s = monotonic()
        history = node.group.machine.events
        found = []
        stalled = {}
        for machine in node.group.versions():
            for name, state in sorted(history.consumers(machine).items()):
                place = machine, name, state.position
                first = None
                if lag := history.count_after(machine, state.position):
                    stalled[place] = self._stalled.get(place, now_s)
                    with contextlib.suppress(EventsCompacted):
                        [(first, _)] = history.read(machine, state.position, 1)
                owner = state.owner if state.expires_ms > node.clock_ms() else None
                stalled_s = now_s - stalled.get(place, now_s)
                found.append(ConsumerReport(*place, lag, state.missed, owner, stalled_s, first))
        self._stalled = stalled
        return tuple(found)


def _has_stopped(details: MemberDetails, silence_s: float) -> bool:
    """Return whether a member applies no commands. A vote pauses a member only for a moment."""
    has_other_label = any(problem.code is Code.LABEL_DIFFERS for problem in details.problems)
    is_paused = details.paused_s > silence_s
    return bool(details.halted or details.preparation) or has_other_label or is_paused


def without_timer_keys(report: GroupReport) -> GroupReport:
    """Return a report without pending timers, and without the values of failing timers."""
    numbers: dict[str, str] = {}

    def numbered(timer: FailingTimer) -> FailingTimer:
        number = numbers.setdefault(timer.key, f"#{len(numbers) + 1}")
        return attrs.evolve(timer, key=number, arguments="")

    members = []
    for member in report.members:
        details = member.details
        if details is not None:
            timers = tuple(map(numbered, details.failing_timers))
            details = attrs.evolve(details, failing_timers=timers)
        members.append(attrs.evolve(member, details=details))
    return attrs.evolve(report, members=tuple(members), next_timers=())


def _histogram(durations: Durations | None) -> Histogram:
    if durations is None:
        return Histogram()
    return Histogram(durations.bounds_s, tuple(durations.counts), durations.sum_s)
