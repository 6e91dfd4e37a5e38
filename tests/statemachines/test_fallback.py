"""Recipes in a group in which a member lacks the newest arguments."""

from consensus import InvalidCommand, OutcomeUnknown, proxy
from consensus.remote.connection import ClientConnection
from statemachines import Locks, hold


def test_a_refusal_after_an_unanswered_attempt_falls_back(replica_group, monkeypatch):
    group = replica_group(Locks, size=1, ports=True)
    locks = proxy(group.client(), Locks)
    errors = [OutcomeUnknown("no answer"), InvalidCommand("a member lacks answer_ms")]
    propose_batch = ClientConnection.propose_batch

    async def failing(self, commands, *args, **named):
        if errors:
            return [errors.pop(0)] * len(commands)
        return await propose_batch(self, commands, *args, **named)

    monkeypatch.setattr(ClientConnection, "propose_batch", failing)
    with hold(locks, "a") as lock:
        assert not errors
        assert locks.holder("a")["token"] == lock.token
