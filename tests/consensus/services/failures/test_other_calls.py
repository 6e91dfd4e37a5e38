"""Timers that fail, and queries beside a command that fails."""

import contextlib
import itertools
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from consensus import ReadFailed, command, context, register_type, with_options
from consensus.codec.pieces import LARGE_OBJECTS
from tests.consensus.services.failures.machines import WEAK, Shelf
from tests.waiting import wait_until_sync

WAIT_S = 60
RUNS = defaultdict(itertools.count)
IS_COPIED, MAY_COPY = threading.Event(), threading.Event()


class Label:
    """Its copy waits for ``MAY_COPY`` in a thread for large values."""

    def __deepcopy__(self, _):
        if "large values" in threading.current_thread().name:
            IS_COPIED.set()
            assert MAY_COPY.wait(WAIT_S)
        return Label()


register_type(Label, lambda _: 0, lambda _: Label(), name="ShelfLabel")


class Delivery(Shelf):
    @command
    def add_later(self, count: int) -> None:
        context.schedule(self.add_many, count, after=0)

    @command
    def fill(self, count: int) -> None:
        self.items += [Label(), *range(count)]

    @command
    def fail_in_second_run(self) -> None:
        """Checking mode runs a command on a copy first."""
        self.items.append("half")
        if next(RUNS[self.member]):
            raise MemoryError


@pytest.mark.slow_variants
@pytest.mark.parametrize("weak", ["a", "b", "abc"])
def test_a_timer_that_fails_on_some_members_runs_once(members, weak):
    group = members(Delivery)
    group["a"].transfer_leadership("a")
    WEAK.update(dict.fromkeys(weak, 1))
    group.proxies["c"].add_later(2)
    items = [0] if weak == "abc" else [0, 1]
    for name in group.names:
        wait_until_sync(lambda name=name: bool(group.proxies[name].read()), WAIT_S)
    group.proxies["c"].add("next")
    assert group.states() == [[*items, "next"]] * 3
    group.stop(crash=True)
    WEAK.clear()
    group.start()
    assert group.states() == [[*items, "next"]] * 3


@pytest.mark.slow
def test_no_large_result_has_a_part_of_a_command_in_checking_mode(members):
    group = members(Delivery, checking=True)
    group.proxies["a"].fill(LARGE_OBJECTS)
    group["a"].transfer_leadership("a")
    group.stop("c")
    read = with_options(group.proxies["a"], consistency="serializable", timeout_s=3).read

    def size():
        with contextlib.suppress(ReadFailed):
            return len(read())

    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(size)
        wait_until_sync(lambda: first.done() or IS_COPIED.is_set(), WAIT_S)
        index = group.send("a", "fail_in_second_run")
        group.wait_paused(index, names="b")
        second = pool.submit(size)
        wait([second], 0.5)  # it may wait behind the command
        MAY_COPY.set()
        assert {first.result(), second.result()} <= {LARGE_OBJECTS + 1, None}


def test_members_count_a_vote_alike_with_and_without_a_snapshot(members):
    def positions():
        def read(runner):
            return runner.node.group.machine.applied_index, runner.node.group.event_position()

        return {replica._started().read(read) for replica in group.replicas.values()}

    group = members(Shelf)
    group.proxies["a"].add_except_on("item", "b")
    assert group.states() == [["item"]] * 3
    wait_until_sync(lambda: len(positions()) == 1, WAIT_S / 4, "equal positions")
