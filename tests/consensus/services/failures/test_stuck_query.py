"""A member whose query does not end takes part in a vote."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import query, with_options
from tests.consensus.services.failures.machines import WEAK, Shelf

HAS_BEGUN = threading.Event()
MAY_END = threading.Event()


class SlowShelf(Shelf):
    @query
    def wait(self) -> None:
        HAS_BEGUN.set()
        MAY_END.wait(100)


@pytest.mark.slow
@pytest.mark.parametrize("left", [[], [0]], ids=["no effect", "partial effect"])
def test_it_abstains_and_follows_the_verdict_afterwards(members, left):
    def fails_on(name):
        with pytest.raises(MemoryError):
            with_options(group.proxies[name], timeout_s=60, idempotency_key="k").add_many(3)

    HAS_BEGUN.clear()
    MAY_END.clear()
    group = members(SlowShelf)
    group.activate()
    group["a"].transfer_leadership("a")
    WEAK.update(a=len(left), b=len(left))
    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(with_options(group.proxies["c"], timeout_s=100).wait)
            assert HAS_BEGUN.wait(60)
            fails_on("a")
        finally:
            MAY_END.set()
    assert group.states() == [left] * 3
    fails_on("c")
    group.stop("c", crash=True)
    group.start("c")
    fails_on("c")
