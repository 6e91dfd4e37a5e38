"""Decides whether a program that breaks the rules for commands is rejected, or only reported.

A rejection must never stand between a group and its data. So a program is rejected only if it is
about to bootstrap a group, or if it is certain to bring a mistake that the group does not have yet.

A description records only how many mistakes of each kind a machine has. A line can therefore move,
even to another function or file, without becoming a new mistake. The price is that a release which
removes one call of ``uuid4`` and adds another is only reported.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container

from consensus.deployment.compatibility import CompatibilityCheck, StoredData
from consensus.deployment.recorder import digests_of
from consensus.machines.router import Router
from consensus.machines.rules.search import Mistake, mistakes_of
from consensus.services.descriptions.findings import Change, Findings
from consensus.services.descriptions.programs import Program, describe_program
from consensus.services.descriptions.severities import FindingKind
from consensus.storage.program_record import is_same_program


def check_first_program(router: Router, findings: Findings, *, bootstraps: bool) -> None:
    """Add the mistakes of a member that has no data."""
    mistakes = _mistakes(router)
    _add(findings, mistakes, {each.kind for each in mistakes if bootstraps})


def check_next_program(router: Router, stored: StoredData, check: CompatibilityCheck) -> None:
    """Add the mistakes of a program to the findings of a check that has run."""
    if mistakes := _mistakes(router):
        _add(check.findings, mistakes, _new_kinds(router, stored, check))


def _mistakes(router: Router) -> list[Mistake]:
    adapters, queues = router.with_methods.values(), router.queues
    return [it for each in adapters for it in mistakes_of(each, queues) or ()]


def _add(findings: Findings, mistakes: list[Mistake], new_kinds: Container[str]) -> None:
    for each in dict.fromkeys(mistakes):
        kind = FindingKind.NEW_BROKEN_RULE if each.kind in new_kinds else FindingKind.BROKEN_RULE
        findings.add(Change(f"{each.file}:{each.line}: {each.text}", each.remedy), kind=kind)


def _new_kinds(router: Router, stored: StoredData, check: CompatibilityCheck) -> Container[str]:
    """Return the kinds of mistakes that prevent this start or deployment."""
    label = check.label
    if not check.is_preview and stored.directory is None:  # a restore, or a handover under way
        return ()
    if label and not check.changes_label:  # a restart, or a fix under the group's label
        return ()
    current = {name: each for name in router.adapters if (each := check.running(name))}
    current = stored.last_program or current
    known = [_counts(each) for each in (current, *filter(None, stored.peer_programs))]
    program = describe_program(router)
    if not current or None in known or _may_be_rollback(program, current, label, stored, check):
        return ()
    new = Counter(each.kind for each in _mistakes(router))
    return {
        kind for kind in new if all(new[kind] > each[kind] for each in known if each is not None)
    }


def _counts(program: Program) -> Counter[str] | None:
    """Return None if a machine's mistakes are unknown: it had no source, or ran on release 0.12."""
    machines = [each for each in program.values() if each["commands"] is not None]
    if not machines or any("mistakes" not in each for each in machines):
        return None
    return sum((Counter(each["mistakes"]) for each in machines), Counter[str]())


def _may_be_rollback(
    program: Program, current: Program, label: str, stored: StoredData, check: CompatibilityCheck
) -> bool:
    """Return whether the group may have run a program before, perhaps under another label.

    Digests cover only commands. If they equal the current ones, a query has brought the mistake,
    and only a label can show that this is no rollback.
    """
    if check.findings.is_rollback or not stored.all_programs:
        return True
    digests = digests_of(program, None)
    if label and is_same_program(digests, digests_of(current, None)):
        return False
    return any(is_same_program(digests, each) for each in stored.all_programs)
