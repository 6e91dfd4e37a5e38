"""A member rejects a call with a huge ``Fraction``, but still reads those that it has stored."""

from fractions import Fraction

import pytest

from consensus import MethodMachine, command, context, query
from consensus.codec.kinds import conversions
from consensus.errors import InvalidCommand
from consensus.machines.adapter import adapter_of
from consensus.machines.signatures.encoding import Call
from consensus.types import Entry

LARGEST = Fraction(1, 10**20_000 - 1)
HUGE = Fraction(-(10**20_000), 3)


class Rates(MethodMachine):
    def __init__(self):
        self.rate = None

    @command
    def set(self, rate):
        self.rate = rate

    @command
    def set_later(self):
        context.schedule(self.set, HUGE, after=1000)

    @query
    def equals(self, rate):
        return rate == self.rate


@pytest.mark.parametrize("rate", [HUGE, 1 / HUGE, {"rates": [HUGE]}], ids=["top", "bottom", "deep"])
def test_a_received_call_is_rejected_before_the_reduction(rate, monkeypatch):
    rates = Rates()
    monkeypatch.delattr(conversions, "_fraction_of")
    with pytest.raises(InvalidCommand, match="more than 20,000 digits"):
        rates.prepare_command(Rates.encode("set", rate=rate))
    with pytest.raises(InvalidCommand, match="more than 20,000 digits"):
        adapter_of(rates).queries.resolve(Rates.encode("equals", rate=rate))


def test_a_logged_call_is_applied():
    logged = Call("set", {"rate": HUGE}, checked=True).encode(Rates._raftyard_methods.codec)
    (rates := Rates()).apply(Entry(1, 1, 1, logged))
    assert rates.rate == HUGE


def test_a_group_accepts_the_limit_and_any_timer(replica_group):
    rates = replica_group(Rates, size=1).proxy(Rates)
    rates.set(LARGEST)
    assert rates.equals(LARGEST)
    rates.set_later()
    with pytest.raises(InvalidCommand, match="limit_denominator"):
        rates.set(HUGE)
