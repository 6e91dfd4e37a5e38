"""Strict serializability of transactions that append to lists and read them.

A read returns all earlier appends in order. So the reads give, for each list, the order of appends
(ww), which transaction read which append (wr), and the first append that a read missed (rw). With
an edge from each transaction to those that started after its end (rt), a history is strictly
serializable exactly if this graph has no cycle, provided that every append was read. The kinds of
cycles are those of Adya ("Generalized isolation level definitions", 2000), as in Elle (Kingsbury
and Alvaro, 2020):

======== =======================================================================================
G0       only ww: writes of two transactions overwrite each other
G1c      ww and wr: the transactions read each other's writes
G-single one rw: a read missed an earlier write (read skew, lost update, stale read)
G2       several rw (write skew)
======== =======================================================================================

Direct rt edges would be quadratic in number. Instead, each end of a transaction is a node in a
chain ordered by time, with edges to the transactions that start next.

The operation is ``txn``, or ``read`` if it only reads. Its ``input`` is a list of
``["append", list, element]`` and ``["r", list, null]``, its ``output`` the same with the elements
that were read. Elements are unique within a list.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from operator import attrgetter
from typing import Any, Final

import attrs

from chaos.checkers.graphs import components, short_cycle, shortest_path
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome

CHECKER: Final = "list-append"
STARTS_MAX: Final = 100
"""Nodes of a component from which a short cycle is searched."""

WW: Final = "ww"
WR: Final = "wr"
RW: Final = "rw"
RT: Final = "rt"

Element = Any
_Graph = dict[int, dict[int, str]]


@attrs.define(slots=True)
class _Lists:
    """What the transactions say about the lists."""

    writers: dict[tuple[str, Element], Operation] = attrs.field(factory=dict)
    """The transaction that appended an element to a list."""
    last_of: dict[tuple[int, str], Element] = attrs.field(factory=dict)
    """The last element that a transaction appended to a list."""
    reads: list[tuple[Operation, str, tuple[Element, ...]]] = attrs.field(factory=list)
    """All reads, without the elements that the reading transaction appended itself."""
    orders: dict[str, tuple[Element, ...]] = attrs.field(factory=dict)
    """The longest read of each list."""


def check_list_append(history: History) -> CheckResult:
    """Find all anomalies; ``unknown`` if nothing was read."""
    findings = Findings()
    transactions = [operation for operation in history.operations if operation.f in ("txn", "read")]
    lists = _gather(transactions, findings)
    _check_orders(lists, findings)
    _check_reads(lists, findings)
    _find_cycles(_build_graph(transactions, lists), findings)
    return findings.decided_if(CHECKER, lists.reads, "no read of a list succeeded")


def _gather(transactions: Sequence[Operation], findings: Findings) -> _Lists:
    lists = _Lists()
    for operation in transactions:
        for kind, key, element in operation.input:
            if kind == "append":
                lists.writers[key, element] = operation
                lists.last_of[operation.id, key] = element
        if operation.outcome is not Outcome.OK:
            continue
        own: dict[str, list[Element]] = {}
        before: dict[str, tuple[Element, ...]] = {}
        for kind, key, value in operation.output:
            appended = own.setdefault(key, [])
            if kind == "append":
                appended.append(value)
                continue
            elements = tuple(value)
            others = elements[: max(len(elements) - len(appended), 0)]
            expected = [*before.get(key, others), *appended]
            if list(elements) != expected:
                text = (
                    f"transaction {operation.id} read {key} as {_shorten(elements)} instead of "
                    f"{_shorten(expected)}, which follows from its own reads and appends"
                )
                findings.add(Kind.INTERNAL, text, (operation.id,))
            before[key] = others
            lists.reads.append((operation, key, others))
    return lists


def _check_orders(lists: _Lists, findings: Findings) -> None:
    """Check that each read of a list is a prefix of its longest read."""
    longest: dict[str, Operation] = {}
    for operation, key, elements in lists.reads:
        if key not in longest or len(elements) > len(lists.orders[key]):
            longest[key], lists.orders[key] = operation, elements
    reported = set()
    for operation, key, elements in lists.reads:
        order = lists.orders[key]
        text = f"transaction {operation.id} read {key} as {_shorten(elements)}"
        if len(set(elements)) != len(elements):
            findings.add(Kind.DUPLICATE_ELEMENT, text, (operation.id,))
        if elements != order[: len(elements)] and (key, operation.id) not in reported:
            reported.add((key, operation.id))
            text += f", transaction {longest[key].id} as {_shorten(order)}"
            findings.add(Kind.INCOMPATIBLE_ORDER, text, (operation.id, longest[key].id))


def _check_reads(lists: _Lists, findings: Findings) -> None:
    """Find G1a, G1b, and elements that were never appended."""
    checked: set[tuple[str, Element]] = set()
    intermediate: set[tuple[str, Element]] = set()
    for operation, key, elements in lists.reads:
        for element in elements:
            if (key, element) in checked:
                continue
            checked.add((key, element))
            writer = lists.writers.get((key, element))
            text = f"transaction {operation.id} read {element!r} in {key}, "
            if writer is None:
                text += "which was never appended"
                findings.add(Kind.READ_OF_NOTHING, text, (operation.id,))
            elif writer.outcome is Outcome.FAIL:
                text += f"which the aborted transaction {writer.id} appended"
                findings.add(Kind.G1A, text, (writer.id, operation.id))
        if not elements:
            continue
        last = elements[-1]
        writer = lists.writers.get((key, last))
        if writer is None or writer is operation or (key, last) in intermediate:
            continue
        if lists.last_of[writer.id, key] != last:
            intermediate.add((key, last))
            text = (
                f"transaction {operation.id} read {key} up to {last!r}, after which transaction "
                f"{writer.id} appended more"
            )
            findings.add(Kind.G1B, text, (writer.id, operation.id))


def _build_graph(transactions: Sequence[Operation], lists: _Lists) -> _Graph:
    """Return the dependencies of all transactions that took effect: acknowledged, or read."""
    writers, orders = lists.writers, lists.orders
    read = {(key, element) for key, order in orders.items() for element in order}
    read_writers = {writers[place].id for place in read if place in writers}
    committed = [
        operation
        for operation in transactions
        if operation.outcome is Outcome.OK
        or (operation.outcome is Outcome.UNKNOWN and operation.id in read_writers)
    ]
    graph: _Graph = {operation.id: {} for operation in committed}

    def add(source: Operation | None, target: Operation | None, label: str) -> None:
        """Add an edge unless there is one; so ww edges are added first, then wr, rw and rt."""
        if source is None or target is None or source.id == target.id:
            return
        if source.id in graph and target.id in graph:
            graph[source.id].setdefault(target.id, label)

    unread: dict[str, list[Operation]] = {}
    for (key, element), writer in writers.items():
        # An acknowledged append that was never read follows all that were read.
        if writer.outcome is Outcome.OK and (key, element) not in read:
            unread.setdefault(key, []).append(writer)
            if orders.get(key):
                add(writers.get((key, orders[key][-1])), writer, WW)
    for key, order in orders.items():
        for one, other in itertools.pairwise(order):
            add(writers.get((key, one)), writers.get((key, other)), WW)
    for operation, key, elements in lists.reads:
        if elements:
            add(writers.get((key, elements[-1])), operation, WR)
    for operation, key, elements in lists.reads:
        if len(elements) < len(orders[key]):
            add(operation, writers.get((key, orders[key][len(elements)])), RW)
        else:
            for writer in unread.get(key, ()):
                add(operation, writer, RW)
    _add_real_time(graph, committed)
    return graph


def _add_real_time(graph: _Graph, committed: Sequence[Operation]) -> None:
    """Add the chain of ends; its nodes are negative numbers."""
    ended = sorted((op for op in committed if op.end is not None), key=attrgetter("end"))
    ends = [operation.last_time for operation in ended]
    for position, operation in enumerate(ended):
        node = -position - 1
        graph[node] = {node - 1: RT} if position + 1 < len(ended) else {}
        graph[operation.id].setdefault(node, RT)
    for operation in committed:
        position = bisect_left(ends, operation.start) - 1
        if position >= 0:
            graph[-position - 1].setdefault(operation.id, RT)


def _find_cycles(graph: _Graph, findings: Findings) -> None:
    """Report one cycle per component, of the most severe kind."""
    reported: set[int] = set()
    for kind, labels in (
        (Kind.G0, frozenset({WW, RT})),
        (Kind.G1C, frozenset({WW, WR, RT})),
        (Kind.G2, frozenset({WW, WR, RW, RT})),
    ):
        for component in components(graph, labels):
            transactions = sorted(node for node in component if node >= 0)
            if not reported.isdisjoint(transactions):
                continue
            reported.update(transactions)
            starts = transactions[:STARTS_MAX]
            single = _find_single(graph, starts, frozenset(component)) if kind is Kind.G2 else None
            if single is not None:
                _report(Kind.G_SINGLE, single, graph, findings)
            else:
                _report(kind, short_cycle(graph, component, labels, starts), graph, findings)


def _find_single(graph: _Graph, starts: Sequence[int], within: frozenset[int]) -> list[int] | None:
    """Return a shortest cycle with exactly one rw edge, or None."""
    others = frozenset({WW, WR, RT})
    cycles = []
    for reader in starts:
        for writer, label in graph[reader].items():
            if label == RW and writer in within:
                path = shortest_path(graph, writer, reader, others, within)
                if path is not None:
                    cycles.append([reader, *path])
    return min(cycles, key=len, default=None)


_VERBS: Final[Mapping[str, str]] = {
    WW: "wrote before",
    WR: "was read by",
    RW: "did not read the write of",
    RT: "ended before the start of",
}


def _report(kind: Kind, cycle: Sequence[int] | None, graph: _Graph, findings: Findings) -> None:
    """Describe a cycle, leaving out the nodes of the chain of ends."""
    if cycle is None:
        return
    steps = [
        (node, RT if following < 0 else graph[node][following])
        for node, following in itertools.pairwise(cycle)
        if node >= 0
    ]
    targets = [node for node, _ in steps[1:]] + [steps[0][0]]
    text = ", ".join(
        f"transaction {node} {_VERBS[label]} {target}"
        for (node, label), target in zip(steps, targets, strict=True)
    )
    findings.add(kind, text, tuple(node for node, _ in steps))


def _shorten(elements: Sequence[Element]) -> str:
    if len(elements) <= 8:
        return str(list(elements))
    return f"[... {len(elements) - 4} more, {', '.join(map(repr, elements[-4:]))}]"
