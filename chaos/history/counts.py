"""Counts the outcomes of each method, or of each kind of operation."""

from __future__ import annotations

from collections import defaultdict

import attrs

from chaos.history.format import History, Operation, Outcome


@attrs.define(slots=True)
class MethodCounts:
    """The number of calls of one method, by outcome.

    Args:
        returned: calls that returned a value.
        refused: calls that the system examined and refused.
        raised: calls in which the method raised an exception.
        failed: calls that did not run.
        unknown: calls whose outcome is unknown.
    """

    returned: int = 0
    refused: int = 0
    raised: int = 0
    failed: int = 0
    unknown: int = 0

    @property
    def is_tested(self) -> bool:
        """Whether at least one call has a result that can be checked."""
        return bool(self.returned or self.refused or self.raised)

    def add(self, operation: Operation) -> None:
        """Count one operation."""
        keys = list(operation.output) if isinstance(operation.output, dict) else []
        if operation.outcome is Outcome.UNKNOWN:
            self.unknown += 1
        elif operation.refused or keys == ["refused"]:
            self.refused += 1
        elif operation.outcome is Outcome.FAIL:
            self.failed += 1
        elif keys == ["failed"]:
            self.raised += 1
        else:
            self.returned += 1


def count_methods(history: History) -> dict[str, MethodCounts]:
    """Return the counts of a history, sorted by ``Operation.method``."""
    counts: defaultdict[str, MethodCounts] = defaultdict(MethodCounts)
    for operation in history.operations:
        counts[operation.method].add(operation)
    return dict(sorted(counts.items()))
