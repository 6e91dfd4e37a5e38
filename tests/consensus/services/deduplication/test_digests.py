"""An idempotency key lasts ten minutes, however many other keys follow it."""

import httpx
import pytest

from consensus import OutcomeUnknown, QueueFull, with_options
from consensus.services.deduplication import digests, headers, records
from consensus.services.deduplication.digests import KEY_LIFETIME_MS
from consensus.services.deduplication.records import CallRecords
from consensus.statemachine import run_steps
from statemachines import Counter

START_MS = 10**12
CALLS_PER_S_MAX = 3000


def test_the_limits_hold_ten_minutes_of_the_promised_rate():
    young_digests = (digests.GENERATIONS_MAX - 1) * digests.GENERATION_KEYS
    assert young_digests + records.KEYS_MAX >= CALLS_PER_S_MAX * 600 and KEY_LIFETIME_MS == 600_000


@pytest.fixture
def small(monkeypatch):
    """Limits for 2 records and 6 generations of 10 digests, which hold a call in 12 seconds."""
    monkeypatch.setattr(records, "KEYS_MAX", 2)
    monkeypatch.setattr(digests, "GENERATION_KEYS", 10)


def admit(state, number, clock_ms, index=10**6):
    return state.admit(headers.keyed(str(number), b""), index, START_MS + clock_ms, "", b"call")


def reloaded(snapshot):
    state = CallRecords()
    run_steps(state.load_steps(snapshot.chunks()))
    return state


def test_every_key_of_the_last_ten_minutes_is_known_and_no_new_one_is_rejected(small):
    state = CallRecords()
    for number in range(1, 200):
        now_ms = number * 12_000
        assert admit(state, number, now_ms, number) == number
        for earlier in range(max(1, number - 50), number - 1):
            assert "applied before" in admit(state, earlier, now_ms)["$unknown"]
        if number % 37 == 0:
            state = reloaded(state.snapshot())
    assert admit(state, 1, now_ms) == 10**6


def test_a_snapshot_is_not_changed_by_later_keys(small):
    state = CallRecords()
    for number in range(1, 6):
        admit(state, number, 0, number)
    snapshot = state.snapshot()
    stored = b"".join(snapshot.chunks())
    admit(state, 6, 0, 6)
    assert b"".join(snapshot.chunks()) == stored == b"".join(reloaded(snapshot).snapshot().chunks())


def test_a_proxys_retry_is_applied_unless_its_key_may_have_been_forgotten(small):
    def retry(clock_ms):
        header = headers.repeated(headers.keyed(f"retry {clock_ms}", b""), START_MS)
        return state.admit(header, 99, START_MS + clock_ms, "", b"call")

    state = CallRecords()
    for number in range(1, 6):
        admit(state, number, 0, number)
    assert retry(1000) == 99
    assert "may have been dropped" in retry(KEY_LIFETIME_MS + 1)["$unknown"]


def test_a_key_has_no_digest_before_the_activation(small):
    state = CallRecords()
    state.time.release = (0, 12)
    for number in 1, 2, 3:
        admit(state, number, 0, number)
    assert admit(state, 1, 0, 4) == 4


@pytest.mark.slow
def test_a_group_with_too_many_keys_rejects_new_ones_until_old_ones_expire(small, replica_group):
    def add(key):
        return with_options(counter, idempotency_key=str(key)).add(1)

    def post(key):
        body = {"method": "add", "args": {"amount": 1}, "idempotency_key": str(key)}
        url = f"http://{group.client_address('a')}/propose"
        return httpx.post(url, json=body, verify=False, trust_env=False).status_code

    group = replica_group(Counter, size=1, ports=True)
    counter = group.proxy(Counter)
    results = [add(key) for key in range(62)]
    group.replicas["a"].save_snapshot()
    group.restart()
    with pytest.raises(OutcomeUnknown, match="applied before"):
        add(0)
    with pytest.raises(QueueFull, match="limit of idempotency keys"):
        with_options(counter, idempotency_key="new", timeout_s=1).add(1)
    assert (post(0), post("new")) == (504, 429)
    assert add(61) == results[61] == counter.add(0)
    group.advance(601)
    assert add("new") == counter.add(0) != results[61]
