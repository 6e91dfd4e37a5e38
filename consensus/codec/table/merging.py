"""Merges sorted runs of entries into the tree of an index, in steps of a few milliseconds.

``sorted`` merges the runs in its argument in compiled code, several times as fast as
``heapq.merge``. Each step passes it a bounded slice of a bounded number of runs.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Final

from consensus.codec.table import rowtree
from consensus.codec.table.parts import Entry
from consensus.codec.table.rowtree import Tree
from consensus.runtime import fast_paths
from consensus.statemachine import Steps

Run = Sequence[Entry]
"""Entries in ascending order. The garbage collector stops scanning a run that is a tuple."""

RUNS_MAX: Final = fast_paths.limit(32, large=2)
SLICE_ENTRIES: Final = fast_paths.limit(128, large=4)
"""A step sorts at most this many entries from each of ``RUNS_MAX`` runs."""


def tree_of(run: Run) -> Tree:
    """Return the tree with the entries of one run, in one step."""
    return rowtree.of_nodes(rowtree.nodes_of(0, run, [""] * len(run)))


def tree_steps(runs: list[Run]) -> Steps[Tree]:
    """Return the tree with the entries of all runs."""
    while len(runs) > 1:
        merged: list[Entry] = []
        for entries in _merged(runs[:RUNS_MAX]):
            merged += entries
            yield None
        runs = [*runs[RUNS_MAX:], merged]
    whole = runs[0] if runs else ()
    leaves: list[Tree] = []
    step_entries = RUNS_MAX * SLICE_ENTRIES
    for start in range(0, len(whole), step_entries):
        keys = whole[start : start + step_entries]
        leaves += rowtree.nodes_of(0, keys, [""] * len(keys))
        yield None
    return rowtree.of_nodes(leaves)


def _merged(runs: list[Run]) -> Iterator[list[Entry]]:
    """Merge sorted lists, and yield the result in consecutive pieces of a bounded length."""
    starts = [0] * len(runs)
    while True:
        slices = [run[at : at + SLICE_ENTRIES] for run, at in zip(runs, starts, strict=True)]
        if not any(slices):
            return
        # No entry after the slices is lower than this one.
        border = min(each[-1] for each in slices if each)
        taken: list[Entry] = []
        for number, each in enumerate(slices):
            count = bisect_right(each, border)
            taken += each[:count]
            starts[number] += count
        yield sorted(taken)
