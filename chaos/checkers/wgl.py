"""Linearizability of any sequential model, by search; for results without revisions.

The search is that of Wing and Gong (1993), in Lowe's just-in-time form ("Testing for
linearizability", 2017). The answered operations are numbered in the order of their ends. A *node*
is the beginning of an order, and its *level* is the first number that it lacks. Each operation that
began before the end of that operation can come next. The problem is NP-complete, so the number of
steps is limited.

An operation of unknown outcome may be applied at any time after its start, or never. A long run has
hundreds of them, and a depth-first search would try all their subsets before it corrects an earlier
choice. So each level has a queue of moves, in which unknown operations come last, and the levels
share the steps.

Three rules omit moves, and lose no valid order:

- A read that fits the state is applied at once, because it prevents no other operation.
- Equal unknown operations are applied only in the order of their starts.
- A node is dropped if it differs from an earlier node only by further unknown operations.
"""

from __future__ import annotations

import heapq
import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Hashable, Sequence
from typing import Final, NamedTuple, TypeVar

from chaos.checkers.verdict import CheckResult, Findings, Kind, Verdict
from chaos.history.format import Operation, Outcome

CHECKER: Final = "wgl"
STEPS_MAX: Final = 2_000_000
"""Maximum number of model steps for one key."""

STEPS_PER_OPERATION: Final = 100
"""Each explained operation adds so many steps, so that length alone does not reach the limit."""

STEPS_AFTER_VIOLATION: Final = 50_000
"""The limit for further keys, which cannot change the verdict."""

FIRST_ROUND_STEPS: Final = 8

S = TypeVar("S", bound=Hashable)


Step = Callable[[S, Operation], S | None]
"""Returns the state after an operation, or None if its result is impossible in this state.

The result of an operation with an unknown outcome must be ignored.
"""


def check_wgl[S: Hashable](
    operations: Sequence[Operation],
    initial: S,
    step: Step[S],
    per_key: bool = False,
    steps_max: int = STEPS_MAX,
    describe: Callable[[S, Operation], str] = lambda _, operation: f"operation {operation.id}",
) -> CheckResult:
    """Search for an order of ``operations`` that a model and real time allow.

    Args:
        operations: to explain; failed ones are ignored, because they had no effect.
        initial: the model's state before the first operation.
        step: the model.
        per_key: whether keys are independent, so that each has its own state and search.
        steps_max: limit of model steps for each key; ``unknown`` if it is reached.
        describe: returns a text for an operation that is impossible in a state.
    """
    findings = Findings()
    relevant = [
        operation
        for operation in operations
        if operation.outcome is Outcome.OK
        or (operation.outcome is Outcome.UNKNOWN and operation.may_write)
    ]
    groups: dict[str, list[Operation]] = {}
    for operation in relevant:
        groups.setdefault(operation.key if per_key else "", []).append(operation)
    undecided: list[tuple[S, Operation]] = []
    for key, group in sorted(groups.items()):
        search = _Search(group, initial, step)
        verdict = search.run(steps_max)
        if verdict is Verdict.UNKNOWN:
            undecided.append(search.obstacle)
        elif verdict is Verdict.VIOLATED:
            steps_max = min(steps_max, STEPS_AFTER_VIOLATION)
            state, blocked = search.obstacle
            scope = f"{len(group)} operations"
            if per_key:
                scope += f" with the key {key!r}" if key else " without a key"
            text = f"the best order of the {scope} fails at {describe(state, blocked)}"
            findings.add(Kind.NOT_LINEARIZABLE, text, (blocked.id,))
    if not findings.counts:
        for state, blocked in undecided:
            text = f"the search for an order exceeded its limit at {describe(state, blocked)}"
            findings.note(Kind.UNDECIDED, text, (blocked.id,))
    return findings.result(CHECKER, Verdict.UNKNOWN if undecided else Verdict.OK)


class _Node[S: Hashable](NamedTuple):
    """The operations at the beginning of an order, and the state after them.

    Args:
        level: all answered operations with lower numbers are applied.
        ahead: bit ``n`` is set if the answered operation ``level + n`` is applied.
        used: bit ``n`` is set if the unknown operation ``n`` is applied.
    """

    level: int
    ahead: int
    state: S
    used: int


class _Move[S: Hashable](NamedTuple):
    """The next choice to try at a node. Queues return the cheapest move, and then the newest.

    Args:
        cost: ``node_cost`` and the cost of this choice. Only unknown operations have a cost.
        choice: a position among the level's answered candidates, followed by its unknown ones.
    """

    cost: float
    age: int
    node: _Node[S]
    node_cost: float
    choice: int


class _Candidates:
    """The operations that real time allows at each level."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self.answered = [op for op in operations if op.outcome is Outcome.OK]
        self.answered.sort(key=lambda op: op.last_time)
        self.unknown = [op for op in operations if op.outcome is not Outcome.OK]
        self.unknown.sort(key=lambda op: op.start)
        ends = [op.last_time for op in self.answered]
        self.answered_at = self._answered_by_level(ends)
        """The numbers of answered operations: reads first, and then by their ends."""
        self.unknown_at = self._unknown_by_level(ends)
        """A bit mask for each set of equal unknown operations; the most recent set is first."""

    def _answered_by_level(self, ends: Sequence[int]) -> list[list[int]]:
        levels: list[list[int]] = [[] for _ in ends]
        reads_first = sorted(enumerate(self.answered), key=lambda item: item[1].may_write)
        for number, operation in reads_first:
            for level in range(bisect_left(ends, operation.start), number + 1):
                levels[level].append(number)
        return levels

    def _unknown_by_level(self, ends: Sequence[int]) -> list[list[int]]:
        masks: dict[str, int] = {}
        by_count: list[list[int]] = [[]]
        for number, op in enumerate(self.unknown):
            request = repr((op.f, op.key, op.value, op.expected, op.expected_value, op.input))
            masks[request] = masks.pop(request, 0) | 1 << number
            by_count.append(list(reversed(masks.values())))
        starts = [op.start for op in self.unknown]
        return [by_count[bisect_right(starts, end)] for end in ends]


class _Search[S: Hashable]:
    """The search for one key. Each node has at most one move in the queue of its level."""

    def __init__(self, operations: Sequence[Operation], initial: S, step: Step[S]) -> None:
        self._candidates = _Candidates(operations)
        self._step = step
        self._steps = 0
        self._age = 0
        self._queues: defaultdict[int, list[_Move[S]]] = defaultdict(list)
        self._queued = 0
        self._least_used: dict[tuple[int, int, S], int] = {}
        self._other_nodes: set[_Node[S]] = set()
        self._best = _Node(0, 0, initial, 0)
        self._visit(self._best, 0.0)

    @property
    def obstacle(self) -> tuple[S, Operation]:
        """The state after the best order, and the operation that no order explains."""
        return self._best.state, self._candidates.answered[self._best.level]

    def run(self, steps_max: int) -> Verdict:
        """Search in rounds. After a round without progress, the next has twice the steps."""
        steps = FIRST_ROUND_STEPS
        while (highest := self._best.level) < len(self._candidates.answered):
            limit = steps_max + STEPS_PER_OPERATION * highest
            if not self._queued:
                return Verdict.VIOLATED
            if self._steps >= limit:
                return Verdict.UNKNOWN
            has_advanced = self._run_round(steps, limit)
            steps = FIRST_ROUND_STEPS if has_advanced else 2 * steps
        return Verdict.OK

    def _run_round(self, steps: int, limit: int) -> bool:
        """Return whether a node has passed the highest level.

        A wrong choice is probably recent, so a level's share falls with its distance. The lower
        levels ascend, so that a corrected order can pass them all in one round.
        """
        highest = self._best.level
        for level in (highest, *range(max(0, highest - steps), highest)):
            queue = self._queues[level]
            share = steps // (highest - level + 1)
            last_step = min(self._steps + share, limit)
            while queue and self._steps < last_step:
                self._queued -= 1
                self._try(heapq.heappop(queue))
                if self._best.level > highest:
                    return True
        return False

    def _try(self, move: _Move[S]) -> None:
        node = move.node
        numbers = self._candidates.answered_at[node.level]
        ahead, used = node.ahead, node.used
        if move.choice < len(numbers):
            number = numbers[move.choice]
            operation = self._candidates.answered[number]
            ahead |= 1 << (number - node.level)
        else:
            equal = self._candidates.unknown_at[node.level][move.choice - len(numbers)]
            number = _lowest_bit(equal & ~used)
            operation = self._candidates.unknown[number]
            used |= 1 << number
        self._steps += 1
        state = self._step(node.state, operation)
        is_fitting_read = state is not None and not operation.may_write and state == node.state
        if not is_fitting_read:
            self._enqueue(node, move.node_cost, move.choice + 1)
        if state is not None:
            passed = _lowest_bit(~ahead)
            self._visit(_Node(node.level + passed, ahead >> passed, state, used), move.cost)

    def _visit(self, node: _Node[S], cost: float) -> None:
        place = (node.level, node.ahead, node.state)
        least_used = self._least_used.get(place)
        if least_used is None:
            self._least_used[place] = node.used
        elif least_used & node.used == least_used or node in self._other_nodes:
            return
        elif least_used & node.used == node.used:
            self._least_used[place] = node.used
        else:
            self._other_nodes.add(node)
        if node.level > self._best.level:
            self._best = node
        if node.level < len(self._candidates.answered):
            self._enqueue(node, cost, 0)

    def _enqueue(self, node: _Node[S], node_cost: float, first_choice: int) -> None:
        """Queue the node's next choice that is not yet applied, if there is one."""
        numbers = self._candidates.answered_at[node.level]
        masks = self._candidates.unknown_at[node.level]
        for choice in range(first_choice, len(numbers) + len(masks)):
            rank = choice - len(numbers)
            if rank < 0:
                is_applied = bool(node.ahead >> (numbers[choice] - node.level) & 1)
                cost = node_cost
            else:
                is_applied = not masks[rank] & ~node.used
                # Several recent operations are a more likely explanation than a very old one.
                cost = node_cost + math.sqrt(rank + 1)
            if not is_applied:
                self._age -= 1
                self._queued += 1
                move = _Move(cost, self._age, node, node_cost, choice)
                heapq.heappush(self._queues[node.level], move)
                return


def _lowest_bit(mask: int) -> int:
    return (mask & -mask).bit_length() - 1
