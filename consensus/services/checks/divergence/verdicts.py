"""Compares one member's hashes with those of the voters, as pure functions.

One mismatch proves little. A report may be from before its member took another state, and a hash
may have caught a query that changed the state for a moment. So a difference counts only if the next
comparison finds one too. In a busy group, that is at a later index. In an idle group, the members
hash the same index again, and a report then has that index twice.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from consensus.quorum import is_quorum
from consensus.services.checks.divergence.parts import Fingerprint

Series = Sequence[tuple[int, Fingerprint]]
"""A member's latest fingerprints with their indexes, the oldest first."""
Opinions = Mapping[str, Fingerprint]
"""The fingerprints of other voters at one index."""


class StateVerdict(enum.Enum):
    """What one comparison says about a member."""

    AGREES = enum.auto()
    OUTVOTED = enum.auto()
    SPLIT = enum.auto()


Judge = Callable[[Fingerprint, Opinions], StateVerdict | None]


class Comparison(NamedTuple):
    """One of a member's hashes, and its verdict. ``repeats`` counts earlier hashes of ``index``."""

    index: int  # type: ignore[assignment]
    repeats: int
    verdict: StateVerdict
    own: Fingerprint
    others: Opinions


def by_majority(
    own: Fingerprint, others: Opinions, *, is_voter: bool, voters: int
) -> StateVerdict | None:
    """Judge by a majority of all ``voters``, including the silent ones. None means no verdict."""
    counts = Counter([*others.values(), *[own] * is_voter])
    for fingerprint, count in counts.items():
        if is_quorum(count, voters):
            return StateVerdict.AGREES if fingerprint == own else StateVerdict.OUTVOTED
    return StateVerdict.SPLIT if is_voter and len(counts) > 1 else None


def by_trusted_voters(own: Fingerprint, trusted: Opinions) -> StateVerdict | None:
    """Judge after a split, whose settlement has said which voters have the right state."""
    if not trusted:
        return None
    return StateVerdict.AGREES if own in trusted.values() else StateVerdict.OUTVOTED


def compare(own: Series, voters: Mapping[str, Series], judge: Judge) -> Iterator[Comparison]:
    """Yield a comparison for each of a member's hashes that has a verdict.

    A repeated hash is a second comparison only if the other side is a second computation too: that
    voter has hashed the index again, or another member has the same hash. Otherwise one wrong hash
    of a voter that then went down would confirm itself.
    """
    repeats = Counter[int]()
    for index, fingerprint in own:
        at_index = {name: [it for at, it in each if at == index] for name, each in voters.items()}
        others = {name: found[-1] for name, found in at_index.items() if found}
        if repeats[index]:
            counts = Counter([fingerprint, *others.values()])
            others = {k: it for k, it in others.items() if len(at_index[k]) > 1 or counts[it] > 1}
        if (verdict := judge(fingerprint, others)) is not None:
            yield Comparison(index, repeats[index], verdict, fingerprint, others)
        repeats[index] += 1


def merge(earlier: Sequence[Comparison], latest: Sequence[Comparison]) -> list[Comparison]:
    """Return the last two comparisons, without forgetting what a majority has said.

    Say a and b have outvoted c once, and then a restarts, which empties its report. The same
    comparison would now look like a split between b and c, and stop the whole group.
    """
    decided = [it for it in (*earlier, *latest) if it.verdict is not StateVerdict.SPLIT]
    by_hash = {(it.index, it.repeats): it for it in (*latest, *decided)}
    return [by_hash[key] for key in sorted(by_hash)][-2:]


def confirmed(last_two: Sequence[Comparison]) -> Comparison | None:
    """Return the comparison to act on, if both have found a difference. A majority's counts."""
    if len(last_two) < 2 or any(it.verdict is StateVerdict.AGREES for it in last_two):
        return None
    first, second = last_two
    return (
        first
        if (first.verdict, second.verdict) == (StateVerdict.OUTVOTED, StateVerdict.SPLIT)
        else second
    )
