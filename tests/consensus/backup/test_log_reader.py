"""A request for recent entries reads the end of the log, and gets the whole log's answer."""

import threading
from unittest import mock

import pytest

from consensus import LogFilter, ReadFailed, read_log, with_options
from consensus.backup import entries, tail
from consensus.backup.history import read_history
from consensus.deployment.switch.entries import command_header
from consensus.engines.native import driver
from consensus.hosting import log_reader
from consensus.services.deduplication import headers
from consensus.storage.wal import WriteAheadLog
from consensus.types import Proposal, ProposalId
from statemachines import Counter, Database
from tests.consensus.deployment.switch.programs import in_memory
from tests.waiting import wait_until_sync


@pytest.fixture
def file_reads(monkeypatch):
    reads = mock.Mock(wraps=read_history)
    monkeypatch.setattr(log_reader, "read_history", reads)
    monkeypatch.setattr(tail, "CONTEXT_COMMANDS", 1)
    monkeypatch.setattr(entries, "read_history", reads)
    return reads


@pytest.mark.slow
def test_recent_entries_need_no_files(member, tmp_path, file_reads):
    replica, counter = member(Counter())

    def assert_as_stored(**conditions):
        where = LogFilter(**conditions)
        history = read_history(tmp_path / "a", replica.status().applied_index)
        assert replica.read_log(where) == where.select(history)

    with replica:
        for number in (*range(40), 30):
            with_options(counter, idempotency_key=str(number)).add(number)
        assert_as_stored(last=0)
        assert_as_stored(last=3)
        assert_as_stored(last=1, kind="repeat")
        assert_as_stored(last=2, end_index=20)
        assert_as_stored(last=1, contains="25")
        assert_as_stored(start_index=35)
        assert_as_stored(start_index=1000)
        assert not file_reads.called
        assert_as_stored(last=1, contains="absent")
        with_options(counter, idempotency_key="0").add(0)
        assert_as_stored(last=1)
        assert file_reads.call_count == 2


@pytest.mark.slow
@pytest.mark.parametrize("machine", [Counter, Database])
def test_a_directory_is_read_from_its_end(member, tmp_path, file_reads, monkeypatch, machine):
    monkeypatch.setattr(
        driver, "WriteAheadLog", lambda files, **_: WriteAheadLog(files, segment_bytes=64 * 1024)
    )
    replica, stored = member(machine(), snapshot_entries=20, history_snapshots=100)

    def call(**options):
        caller = with_options(stored, **options)
        return caller.add(1) if machine is Counter else caller.execute("DROP TABLE IF EXISTS t")

    def assert_as_whole_log(**conditions):
        where = LogFilter(**conditions)
        found = read_log(tmp_path / "a", where)
        assert found == where.select(read_history(tmp_path / "a"))
        return found

    with replica:
        call(idempotency_key="old")
        for _ in range(100):
            call()
        replica.save_snapshot()  # so that the log's base is in the newer half of the segments
        for key in ("old", "new", "new", None, None):
            call(idempotency_key=key)
    recent = assert_as_whole_log(last=2)
    assert_as_whole_log(last=0)
    assert_as_whole_log(last=1, kind="repeat")
    assert_as_whole_log(start_index=recent[0].index)
    assert_as_whole_log(start_index=1000)
    assert not file_reads.called
    assert len(assert_as_whole_log(last=2, kind="repeat")) == 2
    assert_as_whole_log(last=3, end_index=10)

    if machine is Counter:  # the log of a machine on disk is compacted at no fixed index
        min((tmp_path / "a" / "wal").glob("*.wal")).write_bytes(b"damaged")
        assert read_log(tmp_path / "a", LogFilter(last=2)) == recent


def test_a_read_ends_with_its_timeout(member, file_reads):
    timed_out = threading.Event()
    errors = []

    def read_late(*arguments):
        timed_out.wait(60)
        try:
            return read_history(*arguments)
        except ReadFailed as error:
            errors.append(error)
            raise

    file_reads.side_effect = read_late
    replica, counter = member(Counter())
    with replica:
        counter.add(1)
        with pytest.raises(ReadFailed, match="not read within"):
            replica.read_log(timeout_s=0.01)
        timed_out.set()
        wait_until_sync(lambda: errors)
        assert replica.read_log(LogFilter(command="add"))


@pytest.mark.slow
def test_a_dropped_command_is_marked_and_its_second_attempt_is_a_call(member, tmp_path, file_reads):
    program = in_memory("v1", 1)
    call = command_header("v1") + headers.keyed("key", program.encode("sell"))
    replica, shop = member(program())

    def propose_late(runner):
        """Log a command that another member has sent before it knew of the switch."""
        runner.node.engine.propose([Proposal(ProposalId(1, 1, 1), 0, call)])

    with replica:
        shop.sell()
        replica.begin_switch("v2")
        for count in (2, 3):
            replica._started().read(propose_late)
            wait_until_sync(
                lambda count=count: len(replica.read_log(LogFilter(command="sell"))) == count
            )
        (last,) = replica.read_log(LogFilter(last=1))
        assert "[dropped]" in str(last)
        replica.abort_switch()
        with_options(shop, idempotency_key="key").sell()
        assert shop.prices() == [1, 1]
    sales = read_log(tmp_path / "a", LogFilter(command="sell", kind="call"))
    assert [entry.verdict for entry in sales] == [None, "dropped", "dropped", None]
