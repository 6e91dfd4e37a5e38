"""Defects that are planted in the framework, to test the generated histories."""

from __future__ import annotations

from typing import NamedTuple

from consensus.calls.dispatcher import Dispatcher
from consensus.codec.table.mapping import Table, UsedTables
from consensus.codec.table.rows import Rows
from consensus.deployment.rollout import rules as rollout_rules
from consensus.deployment.switch import rules
from consensus.deployment.switch.handover import Handover
from consensus.machines.commands import row_migrations
from consensus.machines.commands.runner import CommandRunner
from consensus.machines.timers.pending import Timers
from consensus.member.machine import GroupMachine
from consensus.node.flow_control import FlowControl
from consensus.node.reads import LinearizableReads
from consensus.services.checks.divergence import verdicts
from consensus.services.checks.divergence.guard import DivergenceGuard
from consensus.services.deduplication.records import CallRecords
from consensus.services.events.history import EventHistory
from consensus.services.time.schedule import Schedule
from consensus.testing.lifecycle import History, Setup, Step
from statemachines.sqlite.store.scripts import Scripts
from tests.lifecycle.defects.histories import (
    BURST,
    OLD_READ_INDEX,
    ONLY_LEADER_MIGRATES,
    SLOW_FAILING_TRIAL,
    UNSTORABLE_ROW,
)
from tests.lifecycle.divergences.histories import ALL_DIFFER, LONELY_MEMBER, ONE_DIFFERS
from tests.lifecycle.rollouts import histories
from tests.mutation import Mutant


class Defect(NamedTuple):
    """A mutant, and where the gate begins to search for it.

    Args:
        test: a key of ``TESTS``.
        seed: a seed of that test which has the steps that expose the defect. If the generator
            changes, the search goes on with the next seeds, and only takes longer.
        gap: for a known gap, why the seeds do not find the defect reliably. Such a defect stays
            in the table, so that a better generator can be tried on it.
        history: steps that expose the defect. They run before the seeds.
    """

    area: str
    mutant: Mutant
    test: str = "shop"
    seed: int = 0
    gap: str = ""
    history: History | None = None


DOUBLED_CALL = Mutant(
    "a repeated call gets a new sequence number",
    Dispatcher._with_headers,
    "first_sent_ms = batch.first_sent_ms",
    "first_sent_ms = None",
)
LOST_TIMERS = Mutant("a loaded snapshot drops the timers", Schedule._load, "in rows:", "in ():")

RESTART_WITHOUT_SWITCH = History(
    Setup(("Till",)),
    [
        Step("publish"),
        Step("deploy", member=1),
        Step("command", machine="Till", method="sell", arguments={"item": 1}, timeout_s=30),
        Step("await_trial"),
    ],
)

DEFECTS = [
    Defect("calls", DOUBLED_CALL),
    Defect(
        "calls",
        Mutant(
            "an unknown outcome is reported as a dropped command",
            Dispatcher._settle,
            "command.error = command.uncertain or outcome",
            "command.error = ProposalDropped('') if command.uncertain else outcome",
        ),
    ),
    Defect(
        "reads",
        Mutant(
            "a command does not wake the readers that wait",
            GroupMachine._applied_runs,
            "self.changes.pop(name).set()",
            "pass",
        ),
    ),
    Defect(
        "reads",
        Mutant(
            "a member that has a state asks no leader before a query",
            LinearizableReads._run,
            "index = await self._engine.read_index(self._timeout_s)",
            "index = self._applier.applied.index or await self._engine.read_index(self._timeout_s)",
        ),
    ),
    Defect("timers", LOST_TIMERS),
    Defect(
        "timers",
        Mutant("a key does not replace its timer", Timers._change, "self.remove(number)", "pass"),
    ),
    Defect(
        "timers",
        Mutant("a periodic timer runs only once", Timers.take, "if timer.every_ms:", "if False:"),
    ),
    Defect(
        "timers",
        Mutant(
            "a timer is due a second early",
            Timers._change,
            "self.add(self.changes, timer)",
            "self.add(self.changes, timer._replace(due_ms=timer.due_ms - 1000))",
        ),
    ),
    Defect(
        "events",
        Mutant(
            "a loaded snapshot drops the events",
            EventHistory._load,
            "history.extend(events)",
            "pass",
        ),
    ),
    Defect(
        "events",
        Mutant(
            "a failed command keeps its events",
            CommandRunner.run,
            "del running.events[events:]",
            "running.events[events:] = [it for it in running.events[events:] if it[0] != '@']",
        ),
    ),
    Defect(
        "snapshots",
        Mutant(
            "a snapshot does not replace the machines' states",
            GroupMachine.restore_steps,
            "replace_machines()",
            "pass",
        ),
    ),
    Defect(
        "snapshots",
        Mutant(
            "a loaded snapshot drops the idempotency keys",
            CallRecords._load,
            "self._add_key(bytes.fromhex(key), *record)",
            "pass",
        ),
        seed=1,
    ),
    Defect(
        "tables",
        Mutant("the last rows of a table are not stored", Rows.groups, "if texts:", "if False:"),
    ),
    Defect(
        "tables",
        Mutant(
            "a change inside a row is lost",
            Table._row,
            "self._open[order] = key, row",
            "pass",
        ),
    ),
    Defect(
        "switch",
        Mutant(
            "a member applies the commands of another program",
            rules.may_apply,
            "own_label == state.label",
            "True",
        ),
        "switches",
        seed=7,
        history=RESTART_WITHOUT_SWITCH,
    ),
    Defect(
        "switch",
        Mutant(
            "a member whose migration has failed passes Finish",
            rules.has_leaders_levels,
            "lacks_migration(own, step.levels)",
            "False",
        ),
        "switches",
        seed=4,
    ),
    Defect(
        "switch",
        Mutant(
            "Finish does not wait until a majority has migrated",
            rules.may_finish,
            "is_quorum(len(holders), len(voters))",
            "True",
        ),
        "switches",
        history=ONLY_LEADER_MIGRATES,
    ),
    Defect(
        "rollout",
        Mutant(
            "a leader that needs its log is a source",
            Handover._report,
            "self._needs_log()",
            "False",
        ),
        "rollouts",
        history=histories.SOURCE_NEEDS_LOG,
    ),
    Defect(
        "rollout",
        Mutant(
            "a member is ready beside the last voter that applies commands",
            rollout_rules._wait_for_others,
            "has_last and idle_voters(label, group)",
            "False",
        ),
        "rollouts",
        history=histories.THREE_LABELS,
    ),
    Defect(
        "rollout",
        Mutant(
            "a Begin drops commands that only some members have never applied",
            rules.has_never_applied_after,
            "all(",
            "any(",
        ),
        "rollouts",
        history=histories.CRASH_IN_PAUSE,
    ),
    Defect(
        "rollout",
        Mutant(
            "each missing SQL script counts as harmless",
            Scripts.only_adds,
            "all(map(_only_adds, statements_of(script)))",
            "True",
        ),
        "rollouts",
        history=histories.ROLLBACK_PAST_SCRIPT,
    ),
    Defect(
        "rollout",
        Mutant(
            "a row migration keeps the old rows",
            row_migrations._RowCall._new_text,
            "if new_text == text",
            "if True",
        ),
        "rollouts",
        history=histories.ROWS_CHANGE_IN_PAUSE,
    ),
    Defect(
        "switch",
        Mutant(
            "Migrate does not wait for the trial",
            rules.may_migrate,
            "not own.awaits_trial",
            "True",
        ),
        "switches",
        history=SLOW_FAILING_TRIAL,
    ),
    Defect(
        "reads",
        Mutant(
            "a query shares an earlier ReadIndex",
            LinearizableReads._run,
            "self._finish()",
            "self._finish(); self._current, self._next = self._next, {}; self._finish()",
        ),
        history=OLD_READ_INDEX,
    ),
    Defect(
        "tables",
        Mutant(
            "a command with an unstorable row keeps its other rows",
            UsedTables.undo,
            "for table in self.tables:",
            "for table in ():",
        ),
        "ledger",
        history=UNSTORABLE_ROW,
    ),
    Defect(
        "overload",
        Mutant(
            "a command that was rejected is sent anyway",
            FlowControl._shed_late,
            "self.shed.update(self._pop(late))",
            "[self._fail(each, QueueFull('')) for each in late]",
        ),
        "bursts",
        history=BURST,
    ),
    Defect(
        "divergence",
        Mutant(
            "a stopped member answers queries",
            DivergenceGuard.check_reads,
            "raise ReadFailed(self.problem())",
            "pass",
        ),
        "divergences",
        history=ALL_DIFFER,
    ),
    Defect(
        "divergence",
        Mutant(
            "a restart forgets a divergence",
            DivergenceGuard.open,
            "FILE.read(directory, DivergenceRecord.from_json)",
            "None",
        ),
        "divergences",
        history=ALL_DIFFER,
    ),
    Defect(
        "divergence",
        Mutant(
            "an outvoted member keeps no copy",
            DivergenceGuard._conclude,
            "self._spare_copy is None",
            "False",
        ),
        "divergences",
        history=ONE_DIFFERS,
    ),
    Defect(
        "divergence",
        Mutant(
            "silence counts as a disagreement",
            verdicts.by_majority,
            "len(counts) > 1",
            "True",
        ),
        history=LONELY_MEMBER,
    ),
]
