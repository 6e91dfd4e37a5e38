"""An override of a command that recipes call must take the arguments that they pass."""

import inspect

import pytest

from consensus import Entry, command
from consensus.machines.signatures.encoding import encode_call
from statemachines import Locks, Queue, Semaphores, consume, hold


def test_an_old_signature_is_rejected_with_its_replacement():
    replacement = r"Jobs.ack does not take worker.*`def ack\(self, id, receipt, worker=None\)`"
    with pytest.raises(TypeError, match=replacement):

        class Jobs(Queue):
            @command
            def ack(self, id: int, receipt: int) -> dict:
                return super().ack(id, receipt)


@pytest.mark.parametrize(
    ("base", "name", "missing"),
    [
        (Queue, "claim", "deliveries_max"),
        (Queue, "extend", "worker"),
        (Queue, "fail_item", "worker"),
        (Queue, "release", "delay_ms, worker"),
        (Locks, "acquire", "answer_ms, wait_ms"),
        (Locks, "release", "owner"),
        (Locks, "renew", "owner"),
        (Semaphores, "acquire", "answer_ms, permits, wait_ms"),
        (Semaphores, "release", "owner"),
        (Semaphores, "renew", "owner"),
    ],
)
def test_an_override_in_a_mixin_is_checked_too(base, name, missing):
    def override(self, first, second): ...

    mixin = type("Mixin", (), {name: command(override)})
    with pytest.raises(TypeError, match=f"Mine.{name} does not take {missing},"):
        type(base)("Mine", (mixin, type(base)("Between", (base,), {})), {})


def test_a_command_that_no_recipe_calls_may_keep_its_signature():
    class Jobs(Queue):
        @command
        def push(self, item) -> dict:
            return super().push(item)

    assert list(inspect.signature(Jobs.push).parameters) == ["self", "item"]


class Counted(Queue):
    def __init__(self):
        super().__init__()
        self.acked = []

    @command
    def ack(self, id, receipt, worker=None):
        self.acked.append(worker)
        return super().ack(id, receipt, worker)


def test_the_corrected_override_applies_the_calls_of_the_old_one():
    jobs = Counted()
    jobs.apply(Entry(1, 1, 1, Queue.encode("push", item="x")))
    claim = jobs.apply(Entry(1, 2, 1, Queue.encode("claim", worker="w", visibility_ms=100)))
    logged = encode_call("ack", {"id": claim["id"], "receipt": claim["receipt"]}, checked=True)
    assert jobs.apply(Entry(1, 3, 1, logged)) == {"id": claim["id"]}
    assert jobs.acked == [None]


def test_recipes_work_with_overrides_of_commands_and_of_apply(replica_group):
    class Jobs(Counted):
        def apply(self, entry):
            return super().apply(entry)

    class Guarded(Locks):
        @command
        def release(self, name, token, **others):
            return super().release(name, token, **others)

    group = replica_group(Jobs, Guarded, size=1)
    jobs, locks = group.proxy(Jobs), group.proxy(Guarded)
    jobs.push("good")
    jobs.push("bad")
    with hold(locks, "a"):
        consume(jobs, idle_s=0).run(lambda job: {"good": None}[job.item])
    assert locks.holder("a") is None
    assert jobs.size()["free"] == 0
    (delayed,) = jobs.list_items("delayed")
    assert (delayed["item"], delayed["last_failure"]["cause"]) == ("bad", "KeyError")
