"""The checker of the workload ``holders``."""

import pytest

from chaos.checkers.verdict import Kind
from chaos.history.format import History, Operation, Outcome
from chaos.workloads.holders import check_holders

SECOND = 10**9


def operation(number, f, second, output, **arguments):
    return Operation(
        number,
        number,
        f,
        "lock",
        round(second * SECOND),
        end=round((second + 0.1) * SECOND),
        outcome=Outcome.OK,
        revision=number,
        input={"method": f, "args": arguments},
        output=output,
    )


def grant(number, second):
    held = {"held": True, "token": number}
    return operation(number, "acquire", second, held, owner=str(number), ttl_ms=10_000)


@pytest.mark.parametrize(
    ("later", "found"),
    [
        ([grant(3, 8)], {Kind.TWO_HOLDERS}),
        ([grant(3, 9)], set()),
        ([operation(2, "release", 2, {}, token=1), grant(3, 3)], set()),
        ([grant(2, 3), operation(3, "release", 4, {}, token=1)], {Kind.TWO_HOLDERS}),
    ],
)
def test_a_grant_must_follow_the_release_or_the_time_to_live(later, found):
    assert check_holders(History(operations=[grant(1, 0), *later])).counts.keys() == found
