"""Tries a member's migrations on a copy of its stored state, between Begin and Migrate.

The member first writes a backup of that state, and the trial migrates a copy of the backup. The
outcome goes to the gate, and from there to the leader. Only a trial that is running is noted on
disk, so each start tries again.

A member with ``auto_switch`` also runs an *early trial*, before Begin and on an earlier state. That
trial stands for the check of ``raftyard switch``, so it migrates twice, and it keeps no backup.

Both trials begin with a ``RowTrial``. If only row migrations are pending, they need no copy.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import hashlib
import json
import math
import shutil
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.backup import migrated_rows
from consensus.backup.row_trial import RowTrial, early_migrations, migrates_only_rows
from consensus.backup.saving import on_disk, save_backup
from consensus.backup.stored_state import BackupSource, backup_source, earlier_source
from consensus.deployment.rollout import messages as rollout_messages
from consensus.deployment.switch import messages
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.kept_backup import BackupNote
from consensus.deployment.switch.layouts import layout_digest
from consensus.deployment.switch.rules import SwitchState, Trial
from consensus.deployment.switch.trials import NOTE
from consensus.errors import (
    ConfigError,
    ConsensusError,
    ReadFailed,
    SnapshotFailed,
    StateUnavailable,
    StorageError,
)
from consensus.hosting.backups import encode_blocks
from consensus.machines.adapter import Adapter
from consensus.machines.durable import DurableAdapter
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.state.attributes import shared_class_attributes
from consensus.member.durable import CHECKPOINT_FILE, MACHINES_DIRECTORY
from consensus.member.node import Node
from consensus.problems import cause_of
from consensus.runtime.concurrency.starvation import own_jobs
from consensus.runtime.concurrency.threads import in_thread
from consensus.runtime.logs import get_logger
from consensus.runtime.system.files import replace_file
from consensus.statemachine import StateSnapshot, Steps, freeze, releasing
from consensus.storage.durable import sync_directory

if TYPE_CHECKING:
    from consensus.backup.migrations import TrialRun

log = get_logger("consensus.hosting.trial")

RETRY_S: Final = 60.0
"""After a trial has ended the process, the member answers for so long before it tries again."""
POLL_S: Final = 0.05
ABANDON_S: Final = 1.0
"""For so long the member waits for the thread of an abandoned trial."""
DIRECTORY: Final = "trial"
BACKUP: Final = "state.backup"

Outcome = tuple[Trial, str]
"""The end of a trial, and its cause."""


def check_trial_timeout(timeout_s: float) -> None:
    """Raise ``ConfigError`` unless a user's argument is a time limit for a trial."""
    if not (isinstance(timeout_s, int | float) and 0 <= timeout_s < math.inf):
        raise ConfigError(
            f"trial_timeout_s (--trial-timeout) must be a number of seconds, or 0 to omit the "
            f"trial, not {timeout_s!r}"
        )


class TrialRunner:
    """The trials of a member. A ``timeout_s`` of 0 omits them.

    Args:
        data: the member's data directory.
        gate: says when a trial is due, and takes its outcome. Its ``trials`` must be expected.
        router: has the member's machines, and their descriptions.
        blockers: the findings of the check at startup that stop a rollout.
    """

    def __init__(
        self,
        node: Node,
        data: Path,
        gate: ProgramGate,
        router: Router,
        timeout_s: float,
        blockers: Sequence[str] = (),
    ) -> None:
        self._node = node
        self._group = node.group
        self._gate = gate
        self._router = router
        self._timeout_s = timeout_s
        self._data = data
        self._directory = data / DIRECTORY
        self._blockers = blockers
        self._has_tried_early = False

    async def run(self) -> None:
        """Run a trial for each Begin in which the member takes part, until cancelled."""
        gate = self._gate
        if not gate.is_enforced:
            return
        interrupted = NOTE.read(self._data, dict)
        await self._remove_copy()
        try:
            while True:
                state = gate.state.value
                if interrupted and state.step_index > interrupted.get("step_index", 0):
                    interrupted = None
                    await self._remove_note()
                elif gate.trial is Trial.RUNNING:
                    await self._try_while_open(state, is_retry=interrupted == self._note(state))
                elif self._group.rollout.allows_trial and not self._has_tried_early:
                    await self._prepare_while_due(state, is_retry=interrupted == self._note(state))
                else:
                    await gate.wait_changed()
        finally:
            if not self._node.is_halted():  # the stop is clean
                await self._remove_note()

    async def _try_while_open(self, begun: SwitchState, *, is_retry: bool) -> None:
        """Return when the member no longer takes part in this Begin, and abandon its trial."""
        gate = self._gate
        report = partial(gate.trials.note, begun)
        async with asyncio.TaskGroup() as tasks:
            trial = self._try_and_report(partial(self._try, begun), report, is_retry=is_retry)
            trying = tasks.create_task(trial)
            while gate.state.value == begun and gate.trial is not Trial.NONE:
                await gate.wait_changed()
            trying.cancel()
        await self._remove_note()

    async def _try_and_report(
        self,
        attempt: Callable[[], Awaitable[Outcome]],
        report: Callable[[Trial, str], None],
        *,
        is_retry: bool,
        if_impossible: Trial = Trial.OMITTED,
    ) -> None:
        if is_retry and self._timeout_s:
            cause = f"the process has ended during it; next try in {RETRY_S:g} s"
            log.error("the last run has ended during the trial of the migrations")
            report(Trial.FAILED, messages.lacks_resources(cause))
            await asyncio.sleep(RETRY_S)
        began_s = time.monotonic()
        try:
            trial, cause = await attempt()
        except (ConsensusError, OSError) as error:
            trial, cause = if_impossible, cause_of(error)
        except Exception as error:  # of the program's constructor, whose message may quote data
            trial, cause = if_impossible, f"copying the machines raised {type(error).__name__}"
        finally:
            await self._remove_copy()
        await self._remove_note()
        seconds = round(time.monotonic() - began_s, 3)
        write = log.warning if cause else log.info
        write("the trial has ended", outcome=trial.value, cause=cause, seconds=seconds)
        report(trial, cause)

    async def _try(self, begun: SwitchState) -> Outcome:
        # The rows come first, so that a member without space for a backup still compares them.
        if self._timeout_s and (cause := await self._try_rows(begun)):
            return Trial.FAILED, cause
        self._directory.mkdir(0o700, exist_ok=True)
        backup = await self._provide_backup(begun)
        if not self._timeout_s:
            return Trial.OMITTED, ""
        if migrates_only_rows(self._router):
            return Trial.PASSED, ""

        from consensus.backup.migrations import TrialRun  # most members never need a replay

        skip_calls = self._group.context.skipped_calls
        snapshots = await self._snapshots(begun) if backup else {}
        run = TrialRun(self._node.machine, backup, skip_calls, self._directory, snapshots=snapshots)
        return await self._first_outcome(run, begun)

    async def _try_rows(self, state: SwitchState, wrong_rows: list[str] | None = None) -> str:
        """Convert the rows that have changed since the last trial; return why that fails, or "".

        ``wrong_rows`` receives the result of ``RowTrial.wrong_row_types``.
        """
        if not any(early_migrations(self._router)):
            return ""
        await on_disk(NOTE.write, self._data, self._note(state))
        log.info("converting the rows for the row migrations", label=self._gate.label)
        trial = RowTrial(self._router, self._group.time.release)
        own_jobs.add(trial)
        try:
            async with asyncio.timeout(self._timeout_s):
                cause = await self._read_state(trial) or await in_thread(trial.run)
                if not cause and wrong_rows is not None and migrates_only_rows(self._router):
                    wrong_rows += await in_thread(trial.wrong_row_types)
        except TimeoutError:
            return self._timed_out()
        finally:
            own_jobs.discard(trial)
            trial.abandoned.set()
        if not cause and state.next_label == self._gate.label:
            self._gate.trials.note_tables(state, trial.digests)
        return cause

    async def _read_state(self, trial: RowTrial) -> str:
        while True:
            with contextlib.suppress(SnapshotFailed, StateUnavailable):  # a snapshot is arriving
                return await self._group.parts.applier.run_between_batches(trial.read_state())
            await asyncio.sleep(POLL_S)

    def _timed_out(self) -> str:
        return messages.lacks_resources(f"it has not ended within {self._timeout_s:g} s")

    async def _first_outcome(self, run: TrialRun, state: SwitchState) -> Outcome:
        if obstacle := self._obstacle(run):
            return Trial.OMITTED, obstacle
        # A migration can write each page of a database to its write-ahead log.
        self._check_space(2 * self._store_bytes(), "the copy of the data")
        await on_disk(NOTE.write, self._data, self._note(state))
        log.info("trying the migrations on a copy of the data", label=self._gate.label)
        return await self._outcome_of(run)

    # -- the early trial -----------------------------------------------------------------------

    async def _prepare_while_due(self, state: SwitchState, *, is_retry: bool) -> None:
        """Return when the preparation has an outcome. A Begin for its label abandons it."""
        async with asyncio.TaskGroup() as tasks:
            preparing = tasks.create_task(self._prepare(state, is_retry=is_retry))
            while self._group.rollout.allows_trial and not self._has_tried_early:
                await self._gate.wait_changed()
            preparing.cancel()
        await self._remove_note()

    async def _prepare(self, state: SwitchState, *, is_retry: bool) -> None:
        rollout = self._group.rollout

        def report(trial: Trial, cause: str) -> None:
            has_failed = trial is Trial.FAILED
            rollout.note_trial(rollout_messages.trial_failed(cause) if has_failed else "")

        if self._blockers:
            rollout.note_trial(rollout_messages.doubted(self._blockers))
        elif self._timeout_s and self._group.admission.needs_migration():
            attempt = partial(self._try_early, state)
            await self._try_and_report(
                attempt, report, is_retry=is_retry, if_impossible=Trial.FAILED
            )
        else:
            rollout.note_trial("")
        self._has_tried_early = True
        self._gate.wake()

    async def _try_early(self, state: SwitchState) -> Outcome:
        from consensus.backup.migrations import HashedRun, difference_of

        self._directory.mkdir(0o700, exist_ok=True)
        self._check_backup_space()
        wrong_rows: list[str] = []
        if cause := await self._try_rows(state, wrong_rows):
            return Trial.FAILED, rollout_messages.failed_for_earlier_rows(cause)
        if migrates_only_rows(self._router):
            return _outcome_of_rows(wrong_rows)
        backup = await self._earlier_backup()
        skip_calls = self._group.context.skipped_calls
        new_run = partial(HashedRun, self._node.machine, backup, skip_calls, self._directory)
        first = new_run()
        trial, cause = await self._first_outcome(first, state)
        if trial is not Trial.PASSED or not first.hashes:
            return trial, cause
        second = new_run()
        second.repeat(first)
        trial, cause = await self._outcome_of(second)
        if trial is not Trial.PASSED:
            return trial, f"in a second run, {cause}"
        if difference := difference_of(first, second, second.result()):
            return Trial.FAILED, f"a second run of the migrations on the same data {difference}"
        return _outcome_of_rows(first.result().wrong_rows)

    async def _earlier_backup(self) -> Path | None:
        """Save any stored state. A snapshot that replaces it meanwhile must not fail the trial."""
        group = self._group
        while True:
            index = group.machine.restored_index
            try:
                if (source := await earlier_source(self._node)) is None:
                    return None
                await _save(source, self._directory / BACKUP)
                return self._directory / BACKUP
            except SnapshotFailed:
                if not group.parts.applier.is_restoring and group.machine.restored_index == index:
                    raise
            await asyncio.sleep(POLL_S)

    # -- a run ---------------------------------------------------------------------------------

    async def _snapshots(self, begun: SwitchState) -> dict[Adapter, StateSnapshot]:
        """Return the states in memory that are to be migrated, if they are those of the backup.

        That holds until Migrate, because the member runs no command between Begin and that step.
        """
        snapshots: dict[Adapter, StateSnapshot] = {}

        def take() -> Steps[None]:
            if begun.is_migrating or self._gate.state.value != begun:
                return
            for adapter in filter(_pending_count, self._router.in_memory.values()):
                if adapter.has_json_state:
                    with contextlib.suppress(Exception):  # the trial then reads the backup
                        snapshots[adapter] = yield from freeze(adapter.trial_snapshot())

        with contextlib.suppress(ConsensusError):
            await self._group.parts.applier.run_between_batches(take())
        return snapshots

    async def _outcome_of(self, run: TrialRun) -> Outcome:
        run.start()
        own_jobs.add(run)
        try:
            if not await run.ended.wait_async(self._timeout_s):
                return Trial.FAILED, self._timed_out()
        finally:
            own_jobs.discard(run)
            run.abandon()
            await run.ended.wait_async(ABANDON_S)
        result = run.result()
        gc.collect()  # the copy has reference cycles, and the migrations need its memory
        if result.is_complete:
            return Trial.PASSED, ""
        causes = "; ".join(map(cause_of, result.problems))
        return Trial.FAILED, causes or "a migration has had no effect"

    def _obstacle(self, run: TrialRun) -> str:
        """Return why the trial would miss a migration, or could change the member's state."""
        for adapter in filter(_pending_count, run.uncopied):
            return f"a second {type(adapter.machine).__name__} could use the member's files"
        for adapter in self._router.with_methods.values():
            if not adapter.is_durable and (names := shared_class_attributes(adapter.machine)):
                return f"a copy would share {type(adapter.machine).__name__}.{names[0]}"
        return ""

    # -- the backup ----------------------------------------------------------------------------

    async def _provide_backup(self, begun: SwitchState) -> Path | None:
        """Return a backup of the stored state; None if the member has stored nothing."""
        kept = self._group.kept_backup
        if not self._group.machine.restored_index:
            return None
        # After Migrate, the kept backup has an earlier state than the member.
        if kept.note is None or begun.is_migrating:
            path = self._directory / BACKUP
            is_complete = await self._write_backup(path)
            # That thread may still delete the backup of an earlier switch.
            await asyncio.wrap_future(self._group.files.submit(lambda: None))
            if begun.is_migrating or not is_complete or self._gate.state.value != begun:
                return path
            replace_file(path, kept.path)  # no await precedes the note, without which it would stay
        # A replay can come to a Begin that precedes the note.
        is_latest = kept.note is None or kept.note.step_index <= begun.step_index
        if is_latest and self._gate.state.value == begun:
            kept.keep(BackupNote(begun.label, begun.step_index, self._can_lose_values()))
        return kept.path

    async def _write_backup(self, path: Path) -> bool:
        """Return whether the backup has all machines."""
        self._check_backup_space()
        source = await self._source()
        await _save(source, path)
        if source.missing:
            log.warning("no backup is kept: the program lacks machines", machines=source.missing)
        return not source.missing

    async def _source(self) -> BackupSource:
        while True:
            with contextlib.suppress(StateUnavailable, ReadFailed):  # the member catches up
                return await backup_source(self._node)
            await asyncio.sleep(POLL_S)

    def _can_lose_values(self) -> bool:
        """Return False if a failure after Migrate leaves the stored values as they are."""
        router = self._router
        has_other_layout = layout_digest(router.program) != layout_digest(router.restored_program)
        return has_other_layout or sum(map(_pending_count, router.adapters.values())) > 1

    # -- files ---------------------------------------------------------------------------------

    def _store_bytes(self) -> int:
        stores = (self._data / MACHINES_DIRECTORY).glob("*")
        files = [file for at in stores if at.suffix != ".discarded" for file in at.rglob("*")]
        return sum(file.stat().st_size for file in files if file.is_file())

    def _check_backup_space(self) -> None:
        states = [*sorted(self._data.glob("snap/*.snap"))[-1:], *self._data.glob(CHECKPOINT_FILE)]
        state_bytes = max((state.stat().st_size for state in states), default=0)
        # The backup must leave space for the write-ahead logs of the migrations themselves.
        self._check_space(state_bytes + 2 * self._store_bytes(), "the backup")

    def _check_space(self, needed_bytes: int, purpose: str) -> None:
        usage = shutil.disk_usage(self._data)
        if usage.total and usage.free < needed_bytes:  # some file systems report no size
            raise StorageError(
                f"{purpose} needs {needed_bytes:,} free bytes in {self._data}, which has "
                f"{usage.free:,}"
            )

    def _note(self, begun: SwitchState) -> dict[str, object]:
        """Return the note of a trial. It differs for another Begin, and for changed code."""
        code = hashlib.sha256(json.dumps(self._router.program, sort_keys=True).encode())
        for adapter in self._router.adapters.values():
            code.update(b"".join(_scripts(adapter)))
        return {"step_index": begun.step_index, "code": code.hexdigest()}

    async def _remove_note(self) -> None:
        path = self._data / NOTE.name
        with contextlib.suppress(OSError):  # a note that stays only delays the next trial
            path.unlink()
            await on_disk(sync_directory, self._data)

    async def _remove_copy(self) -> None:
        if self._directory.exists():
            await on_disk(partial(shutil.rmtree, self._directory, ignore_errors=True))


def _outcome_of_rows(wrong_rows: Sequence[str]) -> Outcome:
    """They are a blocker, so they fail only the early trial, and not that of a forced switch."""
    if wrong_rows:
        return Trial.FAILED, f"{'; '.join(wrong_rows)}. {migrated_rows.REMEDY}"
    return Trial.PASSED, ""


async def _save(source: BackupSource, path: Path) -> None:
    with releasing(source.snapshot):
        await save_backup(path, encode_blocks(source))


def _scripts(adapter: Adapter) -> list[bytes]:
    return adapter.store.setup_commands() if isinstance(adapter, DurableAdapter) else []


def _pending_count(adapter: Adapter) -> int:
    """Return the number of scripts and versions that a machine's state lacks."""
    if not isinstance(adapter, MethodAdapter):
        return 0
    return len(_scripts(adapter)) + adapter.versions.declared - adapter.versions.active
