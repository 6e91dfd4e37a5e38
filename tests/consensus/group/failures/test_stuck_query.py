"""A member whose query does not end takes part in a vote."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import query, with_options
from tests.consensus.group.failures.machines import WEAK, Shelf

HAS_BEGUN = threading.Event()
MAY_END = threading.Event()


class SlowShelf(Shelf):
    @query
    def wait(self) -> None:
        HAS_BEGUN.set()
        MAY_END.wait(100)


@pytest.mark.slow
def test_it_abstains_and_follows_the_verdict_afterwards(members):
    group = members(SlowShelf)
    group.activate()
    group["a"].transfer_leadership("a")
    WEAK.update(a=1, b=1)
    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(with_options(group.proxies["c"], timeout_s=100).wait)
            assert HAS_BEGUN.wait(60)
            with pytest.raises(MemoryError):
                with_options(group.proxies["a"], timeout_s=60).add_many(3)
        finally:
            MAY_END.set()
    assert group.states() == [[0]] * 3
