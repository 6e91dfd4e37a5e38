"""Transfers between accounts never change the total, and no account is overdrawn.

The ``input`` of ``transfer`` is ``{"from", "to", "amount"}``; the ``output`` of ``read`` is the
balance of each account. The header's ``bank`` has the accounts and the total.
"""

from __future__ import annotations

from typing import Final

from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Outcome

CHECKER: Final = "bank"


def check_bank(history: History) -> CheckResult:
    """Check every read; ``unknown`` if there is none, or the header has no total."""
    findings = Findings()
    bank = history.header.get("bank")
    if bank is None:
        return findings.undecided(CHECKER, "the history's header does not have the bank's total")
    reads = [op for op in history.operations if op.f == "read" and op.outcome is Outcome.OK]
    for read in reads:
        balances: dict[str, int] = read.output
        total = sum(balances.values())
        overdrawn = {name: balance for name, balance in balances.items() if balance < 0}
        wrong = sorted(set(bank["accounts"]).symmetric_difference(balances))
        problems = []
        if wrong:
            problems.append((Kind.WRONG_READ, f"missing or unknown accounts: {', '.join(wrong)}"))
        elif total != bank["total"]:
            text = f"a total of {total} instead of {bank['total']}: {balances}"
            problems.append((Kind.WRONG_TOTAL, text))
        if overdrawn and not wrong:
            problems.append((Kind.WRONG_TOTAL, f"overdrawn accounts: {overdrawn}"))
        for kind, problem in problems:
            text = f"read {read.id} of {read.node} returned {problem}"
            findings.add(kind, text, (read.id,), read.revision)
    return findings.decided_if(CHECKER, reads, "no read of the accounts succeeded")
