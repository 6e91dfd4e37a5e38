"""The wording of a stopped member's problems."""

from __future__ import annotations

from pathlib import Path

from consensus.problems import Code, Problem, advised
from consensus.services.checks import replay
from consensus.services.checks.divergence.record import DivergenceRecord
from consensus.services.checks.divergence.verdicts import Comparison
from consensus.services.reports.differences import describe_difference
from consensus.services.reports.standing import Trust


def difference(name: str, comparison: Comparison) -> tuple[str, str]:
    """Return a description of the member's first differing part, and the name of that part."""
    own, others = comparison.own, comparison.others
    part = min(part for other in others.values() for part, _ in own ^ other)
    hashes = {member: dict(each).get(part) for member, each in {**others, name: own}.items()}
    return describe_difference(comparison.index, part, hashes), part


def stopped(name: str, record: DivergenceRecord, copy_error: str) -> Problem:
    """Return why a member is stopped, and how that ends."""
    effect = f"{name} answers no calls"
    rebuild = f"`raftyard member rebuild {name}`"
    if record.trust is Trust.UNVERIFIED and not record.split.is_settled:
        effect = "No majority agrees, so the group rejects commands"
        remedy = (
            "Start missing voters. Otherwise find the right state with `raftyard diff`, and run "
            "`raftyard member choose NAME`"
        )
    elif copy_error:
        effect += f", and cannot save a copy of its state: {copy_error}"
        remedy = f"Remove that cause, or discard the state with {rebuild}"
    elif record.trust is Trust.UNVERIFIED:
        effect += " until it has compared its state with the right one"
        remedy = f"If this persists, back it up and run {rebuild}"
    elif record.trust is Trust.OUTVOTED:
        remedy = "Wait until it has saved a copy of its state, and has taken the leader's"
    else:
        effect += ", and has differed before"
        remedy = f"Find the cause with `raftyard diff`, remove it, and run {rebuild}"
    return advised(Code.STATE_DIFFERS, f"{record.cause}. {effect}", [record.part], remedy=remedy)


def wrong_replay(cause: str, directory: Path) -> Problem:
    """Return why the only member of a group has halted."""
    remedy = (
        "If a setting or a library has changed, undo that. To accept the new state instead, delete "
        f"{directory.absolute() / replay.FILE.name}. Then start the member again"
    )
    return advised(Code.MEMBER_HALTED, cause, remedy=remedy)


def copy_kept(path: Path) -> Problem:
    """Return the warning that names a copy."""
    cause = f"the members' states have differed, and this member has kept its state in {path}"
    return advised(Code.STATE_COPY_KEPT, cause, [str(path)])
