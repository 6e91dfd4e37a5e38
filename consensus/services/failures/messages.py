"""What a member says while it is paused or halted at a command. No text quotes an argument."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path

from consensus.machines.fixes import how_to_deploy_fix
from consensus.problems import Code, Problem, advised
from consensus.services.failures.votes import Ballot


def undecided(
    index: int, cause: str, ballot: Ballot, members: Collection[str], obstacle: str
) -> Problem:
    """Return the problem of a member that waits for the votes of the others."""
    reasons, remedies = [], []
    if silent := ", ".join(each for each in ballot.silent if each in members):
        reasons.append(f"{silent} may have applied it and did not answer")
        remedies.append(f"Start {silent}, or check its status if it is running.")
    if removed := ", ".join(each for each in ballot.silent if each not in members):
        reasons.append(f"{removed} may have applied it and was removed")
    if ballot.unsure:
        reasons.append(f"{', '.join(ballot.unsure)} may have applied it before a restart")
        remedies.append("Check the host, such as its memory.")
    reason = "; ".join(reasons) or obstacle or "the members have not voted yet"
    return advised(
        Code.VOTE_UNDECIDABLE if removed or ballot.unsure else Code.VOTE_PENDING,
        f"this member is paused at index {index}: the command has failed here with {cause}, and "
        f"{reason}",
        ballot.silent,
        remedy=" ".join([*remedies, how_to_skip(index)]),
    )


def unsettled(index: int) -> str:
    """Return why a query is rejected between a command's failure and the pause."""
    return f"this member answers no query until the failure vote on index {index} has finished"


def no_backup(index: int) -> str:
    """Return why a member that is paused in a failure vote rejects a backup."""
    return (
        f"this member is paused at index {index}, so its state may contain part of a failed "
        "command. First try the remedy in its status. To back up the state before that command, "
        f"restart it with pause_at={index} (--pause-at), and save a serializable backup"
    )


def needs_state(index: int, cause: str, obstacle: str) -> Problem:
    """Return the problem of a member that needs a snapshot, because its state differs."""
    remedy = (
        f"The state transfer is blocked: {obstacle}"
        if obstacle
        else "Start a voter with that state"
    )
    return advised(
        Code.STATE_NEEDED,
        f"this member is paused at index {index} after {cause}, and needs the state of the others",
        remedy=f"{remedy}. Or fix the cause and restart this member. {how_to_skip(index)}",
    )


def has_applied_skipped(index: int, skipped_index: int, obstacle: str) -> Problem:
    """Return the problem of a member that has applied a command before the group skipped it."""
    remedy = (
        f"The state transfer is blocked: {obstacle}"
        if obstacle
        else "Start a member with that state"
    )
    return advised(
        Code.SKIPPED_COMMAND_APPLIED,
        f"this member is paused at index {index}: it may have applied the skipped command "
        f"{skipped_index}, and needs the state of the others",
        remedy=f"{remedy}. If none has, `raftyard skip {index}` continues with this member's "
        "state, including the command. Skip on one member only",
    )


def learner_skipping(index: int, obstacle: str) -> Problem:
    """Return the problem of a learner that an operator has asked to skip a command."""
    attempt = f". {obstacle}" if obstacle else ""
    return advised(
        Code.SKIP_PENDING,
        f"this member is paused at index {index} until it has the leader's state, because a "
        f"learner cannot skip a command for the group{attempt}",
        remedy="If the command has stopped the voters too, skip it there",
    )


def awaits_repair(damage: str, kept: Collection[Path], leader: str | None = None) -> Problem:
    """Return the problem of a member that has discarded its state and has no other yet."""
    files = f". Its earlier files are kept in {', '.join(map(str, kept))}" if kept else ""
    return advised(
        Code.STATE_DISCARDED,
        "this member has discarded its state, and waits for a healthy member's copy: "
        f"{damage.rstrip('.')}{files}",
        remedy=f"Wait until the leader, {leader}, has sent its state" if leader else "",
    )


def leader_is_paused(index: int) -> str:
    """Return why a new member receives no state during a vote."""
    return (
        f"the leader is paused at index {index}, and sends its state once the failure vote on "
        "that command has finished. The leader's status says what to do"
    )


def paused_on_request(index: int) -> Problem:
    """Return the problem of a member with ``pause_at``."""
    return advised(
        Code.PAUSED_ON_REQUEST,
        f"this member is paused at index {index} on request. It answers serializable queries and "
        "backups with the state before that command",
        remedy=f"{Code.PAUSED_ON_REQUEST.remedy} {how_to_skip(index)}",
    )


def skipping(index: int, obstacle: str) -> Problem:
    """Return the problem of a member whose request to skip a command is not committed yet."""
    attempt = f". The last attempt failed: {obstacle}" if obstacle else ""
    return advised(
        Code.SKIP_PENDING,
        f"this member is paused at index {index} until the group has agreed to skip that command"
        f"{attempt}",
    )


def not_stopped_at(index: int, stopped_at: range) -> str:
    """Return why a request to skip a command is refused."""
    actual = f"at index {stopped_at[0]}" if stopped_at else "at no command"
    if len(stopped_at) > 1:
        actual = f"at one of several commands. {after_halt(stopped_at)}"
    return f"the command at index {index} was not skipped: this member has stopped {actual}"


def how_to_skip(index: int) -> str:
    """Return the advice for an operator who cannot remove the cause."""
    return f"As a last resort, `raftyard skip {index}` discards the command, even if acknowledged"


def halted(indexes: range) -> str:
    """Return why one of these commands has halted the member, with ``{}`` for the error."""
    place = "at" if len(indexes) == 1 else "in the batch that begins at"
    return f"the state machine failed {place} index {indexes[0]}: {{}}"


def halt_remedy(indexes: range, label: str, *, is_automatic: bool = False) -> str:
    """Return the advice to append to the message of ``halted``, for a program with this label."""
    fix = how_to_deploy_fix(label, has_halted=True, is_automatic=is_automatic)
    if len(indexes) > 1:
        return f"{fix}. {after_halt(indexes)}"
    # With a label, the message has no room for pause_at.
    rest = _skip_in_directory(indexes[0]) if label else after_halt(indexes)
    return f"Fix the cause, and restart the member. {fix}. {rest}"


def after_halt(indexes: range) -> str:
    """Return the advice for a member that one of these commands has stopped."""
    if len(indexes) > 1:
        return (
            "To find the index of the command, start the member once more without changing anything"
        )
    return (
        f"With pause_at={indexes[0]} (--pause-at) it serves the state before the command. "
        f"{_skip_in_directory(indexes[0])}"
    )


def _skip_in_directory(index: int) -> str:
    return f"`raftyard skip {index} --data-dir DIR` discards the command, even if acknowledged"
