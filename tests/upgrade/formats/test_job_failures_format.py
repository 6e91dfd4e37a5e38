"""A queue whose items remember their last failure, as release 0.12 stores and logs it."""

from consensus import Entry
from statemachines import Queue
from tests.statemachines.driver import snapshot_bytes
from tests.statemachines.failed_jobs import attached
from tests.upgrade.make_samples import STORED

SNAPSHOT = (STORED / "job-failures-1.txt").read_bytes()
LOGGED_RELEASE = (
    b'{"args":{"id":2,"receipt":6},"checked":true,"meta":{"raftyard-error":"OSError"},'
    b'"method":"release"}'
)
LOGGED_RETRY = (
    b'{"args":{"id":2},"checked":true,"meta":{"raftyard-state":"delayed"},"method":"retry_failed"}'
)


def failures(queue):
    return {
        job["id"]: (state, *(job["last_failure"] or {}).values())
        for state in ("free", "claimed", "delayed", "failed")
        for job in queue.query(Queue.encode("list_items", state=state))
    }


def test_stored_failures_and_a_logged_one():
    (queue := attached()).restore(SNAPSHOT)
    assert snapshot_bytes(queue) == SNAPSHOT
    assert failures(queue) == {
        1: ("delayed", "KeyError", 1000, True),
        2: ("claimed", "claim expired", 1001, True),
        3: ("failed", "given up", 1000, True),
        4: ("free", "given up", 1000, False),
        5: ("failed",),
        6: ("free",),
    }
    assert queue.apply(Entry(1, 99, 2000, LOGGED_RELEASE)) == {"id": 2}
    assert failures(queue)[2] == ("failed", "OSError", 2000, True)
    assert queue.apply(Entry(1, 100, 2000, LOGGED_RETRY)) == {"refused": "item 2 is failed by now"}
