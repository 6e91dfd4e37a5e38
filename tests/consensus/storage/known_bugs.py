"""Planted bugs of the log and its files, each with the test that finds it."""

from __future__ import annotations

from consensus.storage import records, recovery, segments
from consensus.storage.segments import RecordReader
from consensus.storage.snapshots import SnapshotWriter
from consensus.storage.wal import WriteAheadLog
from tests.consensus.engines.native import test_repair
from tests.consensus.storage import test_snapshots, test_wal, test_wal_crashes
from tests.mutation import Mutant

STORAGE_BUGS = (
    Mutant(
        "the log is not synced",
        WriteAheadLog.append,
        "segment.file.sync()",
        "pass",
        test_wal_crashes.test_every_crash_keeps_synced_records_and_no_partial_ones,
        {"seed": 0},
    ),
    Mutant(
        "a failed sync is tried again",
        WriteAheadLog._handle_errors,
        "if self._failure:",
        "if False:",
        test_wal.test_a_failed_sync_is_final,
    ),
    Mutant(
        "segments are purged that are still needed",
        WriteAheadLog.purge_before,
        "segment.last_index <= index",
        "segment.last_index <= index + 15",
        test_wal.test_segments_are_purged_once_a_snapshot_covers_them,
    ),
    Mutant(
        "a new segment forgets the hard state",
        WriteAheadLog._add_segment,
        "encode(self._hard_state)",
        "encode(HardState())",
        test_wal.test_reset_removes_the_old_log,
    ),
    Mutant(
        "a torn write is not removed",
        recovery._read_segment,
        "zero_tail(file, offset, recovered.torn_bytes)",
        "0",
        test_wal_crashes.test_records_of_a_torn_write_are_not_recovered_later,
    ),
    Mutant(
        "damage is removed like a torn write",
        recovery._read_segment,
        "if damaged:",
        "if damaged and following is not None:",
        test_wal_crashes.test_a_flipped_bit_in_synced_data_is_damage,
        {"roll": False},
    ),
    Mutant(
        "the sync marker is written before the sync",
        WriteAheadLog.append,
        "segment.file.sync()",
        "self._write_sync_marker(segment, start + len(data)); segment.file.sync()",
        test_wal_crashes.test_every_crash_keeps_synced_records_and_no_partial_ones,
        {"seed": 0},
    ),
    Mutant(
        "a lost first block takes a member back to an older term",
        segments.read_term,
        " or is_synced_beyond(\n                file, number, BLOCK_BYTES\n            )",
        "",
        test_repair.test_lost_first_block_does_not_restore_an_older_term,
        {"says_what_follows": False},
    ),
    Mutant(
        "segments are purged before the snapshot record's sync marker is durable",
        WriteAheadLog.purge_before,
        "self._segments[-1].file.sync()",
        "pass",
        test_wal_crashes.test_a_damaged_snapshot_record_after_a_purge_is_no_torn_write,
    ),
    Mutant(
        "any copy of a sync marker is accepted",
        segments.is_synced_beyond,
        " and next_block(end) == start + position",
        "",
        test_wal_crashes.test_a_copy_of_a_sync_marker_in_user_data_is_ignored,
    ),
    Mutant(
        "continues with the next batch after a missing end",
        RecordReader._skip_marker,
        "self._number) == end",
        "self._number)",
        test_wal_crashes.test_a_bad_block_of_synced_data_is_damage,
        {"bad": "without its end", "power_lost": False},
    ),
    Mutant(
        "a damaged member returns in a term in which it may have voted",
        WriteAheadLog.reset_unreliable,
        "lost_term + 1, None",
        "lost_term, None",
        test_repair.test_damaged_member_starts_in_a_new_term,
    ),
    Mutant(
        "forgets that it is damaged at its next start",
        records.encode,
        "if record.lost_term:",
        "if False:",
        test_repair.test_damaged_member_restarts_unrepaired,
    ),
    Mutant(
        "damaged initial records make the last segment look unfinished",
        recovery._find_segments,
        "is_unused(file, number)",
        "read_field(file, INITIAL_END_OFFSET, number) is None",
        test_repair.test_every_damaged_page_is_detected,
        {"says_what_follows": False},
    ),
    Mutant(
        "a recovered term is not stored again in the first block",
        WriteAheadLog._sync_recovered,
        "current is None or self._hard_state.term > current",
        "False",
        test_wal.test_a_recovered_term_is_stored_again_in_the_first_block,
    ),
    Mutant(
        "removes a last segment with both first pages damaged",
        segments.is_unused,
        " or _first_block_is_damaged(file)",
        "",
        test_wal.test_a_last_segment_with_both_first_pages_damaged_is_not_removed,
    ),
    Mutant(
        "treats a log with damaged first records as a new one",
        segments.is_unused,
        "if is_synced_beyond(file, number, BLOCK_BYTES):",
        "if False:",
        test_wal.test_a_log_with_both_first_pages_damaged_is_not_a_new_one,
        {"page": bytes(4096)},
    ),
    Mutant(
        "missing segments are not detected",
        recovery.read_log,
        "if recovered.base_missing:",
        "if False:",
        test_wal.test_a_missing_segment_is_damage,
        {"which": 0},
    ),
    Mutant(
        "a truncated log is not detected",
        recovery._read_segment,
        "if is_truncated(file, number):",
        "if False:",
        test_wal.test_a_truncated_last_segment_is_damaged,
        {"entries": 8, "share": 0.5},
    ),
    Mutant(
        "an emptied last segment is removed",
        recovery._read_segment,
        "elif has_next(file, number):",
        "elif False:",
        test_wal.test_an_emptied_last_segment_is_damaged,
        {"size": 0},
    ),
    Mutant(
        "an unfinished segment is damage",
        recovery._find_segments,
        "is_unused(file, number)",
        "False",
        test_wal_crashes.test_every_crash_keeps_synced_records_and_no_partial_ones,
        {"seed": 0},
    ),
    Mutant(
        "a snapshot is renamed before it is synced",
        SnapshotWriter.finish,
        "self._file.sync()\n    self._file.close()",
        "self._file.close()",
        test_snapshots.test_every_crash_leaves_the_old_snapshot_or_the_new_one,
    ),
)
