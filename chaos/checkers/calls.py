"""Every call of a proxy is answered, and every subscriber receives each event once and in order.

``add`` has a unique token in ``input`` and its number in ``output``. A subscription is one
operation on the key ``EVENTS``, whose ``output`` lists the ``[number, token]`` of each event.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import INTERRUPTED, History, Operation, Outcome

EVENTS: Final = "events"


def check_answered(history: History) -> CheckResult:
    findings = Findings()
    for call in history.operations:
        if call.error == INTERRUPTED:
            continue
        if call.outcome is not Outcome.OK or call.error:
            what = "has an unknown outcome" if call.outcome is Outcome.UNKNOWN else "failed"
            text = f"{call.key or call.f} {call.id} {what}: {call.error}"
            findings.add(Kind.CALL_FAILED, text, (call.id,))
    return findings.result("answered")


def check_events(history: History) -> CheckResult:
    """Compare each subscription with the commands; ``unknown`` without either."""
    findings = Findings()
    answered = [one for one in history.operations if one.outcome is Outcome.OK]
    adds = {one.output: one for one in answered if one.f == "add"}
    subscriptions = [one for one in answered if one.key == EVENTS]
    if not adds or not subscriptions:
        return findings.undecided(EVENTS, "there is no subscriber, or no command")
    for subscription in subscriptions:
        _check_subscription(subscription, adds, findings)
    return findings.result(EVENTS)


def _check_subscription(
    subscription: Operation, adds: Mapping[int, Operation], findings: Findings
) -> None:
    def report(kind: Kind, number: int, text: str) -> None:
        evidence = [adds[number].id] if number in adds else []
        findings.add(kind, f"the subscriber that began at {subscription.node} {text}", evidence)

    numbers: set[int] = set()
    first_of: dict[str, int] = {}
    last = 0
    for number, token in subscription.output:
        if number in numbers:
            report(Kind.WATCH_DUPLICATE, number, f"received event {number} twice")
        elif number < last:
            report(Kind.WATCH_ORDER, number, f"received event {number} after {last}")
        elif (first := first_of.setdefault(token, number)) != number:
            report(Kind.APPLIED_TWICE, number, f"received {token} as events {first} and {number}")
        elif number in adds and adds[number].input != token:
            report(Kind.WATCH_WRONG_EVENT, number, f"received {token} for {adds[number].input}")
        numbers.add(number)
        last = number
    for number in range(1, max(last, *adds) + 1):
        if number not in numbers:
            report(Kind.WATCH_GAP, number, f"did not receive event {number}")
