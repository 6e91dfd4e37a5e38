"""Planted bugs of the native engine, each with the test that must find it."""

from __future__ import annotations

from consensus.engines.native.driver import Driver
from consensus.engines.native.log_writer import LogWriter
from consensus.engines.native.proposals.batcher import ProposalBatcher
from consensus.engines.native.proposals.index_map import IndexMap
from consensus.engines.native.proposals.pending import PendingProposals
from consensus.engines.native.snapshots.incoming import IncomingSnapshots, SnapshotReceiver
from consensus.engines.native.startup.startup import StartUp
from consensus.types import Position
from tests.consensus.engines.native import (
    test_batcher,
    test_batches,
    test_driver,
    test_recovery,
    test_slow_disk,
    test_snapshots,
)
from tests.mutation import Mutant

ENGINE_BUGS = (
    Mutant(
        "messages that depend on a sync are sent before it",
        Driver._handle_ready,
        "and not writer.hold(ready.messages_after_persist):",
        ":",
        test_recovery.test_entries_are_synced_before_they_are_acknowledged,
    ),
    Mutant(
        "the hard state is written before its entries",
        LogWriter.add,
        "records.append(",
        "records.insert(0, ",
        test_recovery.test_commit_index_after_a_crash_covers_only_written_entries,
    ),
    Mutant(
        "a received snapshot is not verified at start",
        StartUp._newest_snapshot,
        "self._snapshots.verify(stored.raft)",
        "pass",
        test_recovery.test_start_with_a_damaged_snapshot_keeps_the_log,
    ),
    Mutant(
        "a log that contradicts a received snapshot is kept",
        StartUp._settle_log,
        "not _joins(stored.raft, recovered)",
        "stored.raft.index > recovered.last_index",
        test_recovery.test_start_with_a_snapshot_that_contradicts_the_log,
    ),
    Mutant(
        "a durable machine continues although the log does not confirm it",
        StartUp._confirmed,
        "return recovered.entries[offset].term == position.term",
        "return True",
        test_recovery.test_durable_machine_is_rebuilt_if_the_log_does_not_confirm_it,
        {"position": Position(4, 2, 9)},
    ),
    Mutant(
        "compaction stores a commit index beyond the log on disk",
        LogWriter._storable_hard_state,
        "commit_index=on_disk",
        "commit_index=hard_state.commit_index",
        test_recovery.test_compaction_stores_only_the_commit_index_on_disk,
    ),
    Mutant(
        "a transfer is resumed with another snapshot",
        IncomingSnapshots.begin,
        "current.header.content == header.content",
        "True",
        test_snapshots.test_another_snapshot_discards_the_unfinished_one,
    ),
    Mutant(
        "the checksum of a received snapshot is ignored",
        SnapshotReceiver.finish,
        "(size, checksum) != (self.offset, self.file.checksum)",
        "size != self.offset",
        test_snapshots.test_damaged_snapshot_data_are_discarded,
    ),
    Mutant(
        "compaction removes entries that follow a snapshot in transfer",
        Driver._kept_commands,
        " + self.outgoing.held_commands",
        "",
        test_snapshots.test_log_keeps_entries_for_a_member_that_gets_a_snapshot,
    ),
    Mutant(
        "compaction removes a part of an entry",
        IndexMap.last_log_index_covered,
        " or last_commands[offset] > command_index",
        "",
        test_batches.test_compaction_removes_whole_entries,
    ),
    Mutant(
        "a durable machine applies the first commands of an entry twice",
        Driver._apply,
        "batch[0].index <= self._delivered.index",
        "False",
        test_batches.test_durable_machine_gets_the_rest_of_an_entry,
        {"flushed": 2},
    ),
    Mutant(
        "the rest of a partly applied entry is not applied at start",
        StartUp._new_core,
        "max(hard_state.commit_index, begun)",
        "hard_state.commit_index",
        test_batches.test_durable_machine_gets_the_rest_of_an_entry,
        {"flushed": 2},
    ),
    Mutant(
        "an obsolete snapshot is not acknowledged",
        IncomingSnapshots.begin,
        "core.step(self._message(header))",
        "pass",
        test_snapshots.test_obsolete_snapshot_is_acknowledged_and_refused,
    ),
    Mutant(
        "leadership is transferred before delayed proposals are appended",
        Driver.transfer_leadership,
        "self._batcher.release()",
        "pass",
        test_batcher.test_delayed_proposals_are_appended_before_a_leadership_transfer,
    ),
    Mutant(
        "a leader that is being removed delays proposals",
        ProposalBatcher._keeps_leading,
        "and not core.is_leaving",
        "",
        test_batcher.test_removed_leader_refuses_proposals_at_once,
    ),
    Mutant(
        "an uncommitted removal drops forwarded proposals",
        PendingProposals.drop_if_removed,
        "core.log.configuration_at(core.applied_index)",
        "core.log.configuration_at(core.log.last_index)",
        test_driver.test_removed_member_drops_forwarded_proposals,
    ),
    Mutant(
        "proposals that a snapshot may contain are reported as dropped",
        PendingProposals.fail_unknown,
        "OutcomeUnknown(",
        "ProposalDropped(",
        test_recovery.test_proposals_covered_by_a_snapshot_are_unknown,
    ),
    Mutant(
        "a repeated acknowledgement does not wait for the sync in flight",
        LogWriter.hold,
        "elif self.future is not None:",
        "elif False:",
        test_slow_disk.test_acknowledgements_wait_for_their_own_sync,
    ),
    Mutant(
        "an acknowledgement waits only for the previous sync",
        LogWriter.hold,
        "if self._next.operations:",
        "if self._next.operations and self.future is None:",
        test_slow_disk.test_acknowledgements_wait_for_their_own_sync,
    ),
    Mutant(
        "queued entries count as synced",
        LogWriter.finish,
        "(self._current.ready_number)",
        "(max(self._current.ready_number, self._next.ready_number))",
        test_slow_disk.test_acknowledgements_wait_for_their_own_sync,
    ),
    Mutant(
        "a failed sync is acknowledged",
        LogWriter.finish,
        "self.future.result()\n    self.future = None",
        "self.future = None",
        test_slow_disk.test_nothing_is_acknowledged_or_written_after_a_failed_batch,
    ),
    Mutant(
        "the log is compacted before its snapshot is synced",
        Driver.take_snapshot,
        "yield file.future\n    file.future.result()",
        "pass",
        test_slow_disk.test_log_is_compacted_after_the_sync_of_its_snapshot,
    ),
)
