"""The search on histories with many unknown outcomes, as long runs with faults produce them."""

from random import Random

import pytest

from chaos.checkers.verdict import Verdict
from chaos.checkers.wgl import check_wgl
from chaos.history.format import Operation, Outcome


def counter(total, f, amount):
    return (total, total) if f == "read" else (total + amount, None)


def register(value, f, amount):
    return (value, value) if f == "read" else (amount, None)


def last_three(digits, f, amount):
    return (digits, digits) if f == "read" else ((digits * 1000 + amount) % 10**9, None)


def generate(rng, model, count, amounts, fault_every=100, keys="a"):
    """Return a correct history of four clients. Each fault leaves up to six writes unknown."""
    clocks = [0] * 4
    operations, effects = [], []
    for number in range(count):
        client = clocks.index(min(clocks))
        start = clocks[client] + rng.randint(1, 20)
        end = clocks[client] = start + rng.randint(0, 30)
        f = rng.choice(["read", "write"])
        operation = Operation(number, number, f, rng.choice(keys), start)
        operation.input = rng.randint(1, amounts)
        operations.append(operation)
        if rng.random() < 0.01:
            end += 1000  # The client has left the request open.
        if f == "read" or number % fault_every >= 6:
            operation.outcome, operation.end = Outcome.OK, end
        if operation.outcome is Outcome.OK or rng.random() < 0.4:
            effects.append((rng.uniform(start, end), number))
    states = dict.fromkeys(keys, 0)
    for _, number in sorted(effects):
        call = operations[number]
        states[call.key], call.output = model(states[call.key], call.f, call.input)
    return operations


def verdict_of(operations, model, check=check_wgl, **options):
    def step(state, operation):
        state, result = model(state, operation.f, operation.input)
        return state if operation.outcome is Outcome.UNKNOWN or result == operation.output else None

    return check(operations, 0, step, **options).verdict


@pytest.mark.slow_variants
@pytest.mark.parametrize("amounts", [1, 999])
@pytest.mark.parametrize("model", [counter, register])
def test_a_hundred_unknown_outcomes_are_decided(model, amounts):
    operations = generate(Random(1), model, 4000, amounts)
    assert sum(operation.outcome is Outcome.UNKNOWN for operation in operations) > 100
    assert verdict_of(operations, model) is Verdict.OK


def test_the_order_of_unknown_writes_is_found():
    assert verdict_of(generate(Random(1), last_three, 500, 9), last_three) is Verdict.OK


@pytest.mark.parametrize(("model", "amounts"), [(counter, 1), (register, 999)])
def test_a_stale_read_after_many_unknown_outcomes_is_found(model, amounts):
    operations = generate(Random(1), model, 150, amounts, fault_every=15)
    reads = [operation for operation in operations if operation.f == "read"]
    reads[-1].output = 0
    assert verdict_of(operations, model) is Verdict.VIOLATED


@pytest.mark.drill("refusal: search limit of chaos")
def test_more_keys_decide_a_search_and_each_has_its_own_limit():
    for keys, verdict in (("a", Verdict.UNKNOWN), ("abcdefghijklmnop", Verdict.VIOLATED)):
        operations = generate(Random(1), counter, 200, 999, fault_every=20, keys=keys)
        reads = [call for call in operations if call.f == "read" and call.key == keys[-1]]
        reads[-1].output = -1
        assert verdict_of(operations, counter, per_key=True, steps_max=100) is verdict
