"""Finds the first of a member's next log entries that it may not pass.

To *pass* an entry is to apply or drop it. A member must stop before a command of a program with
another label, before a step of a switch for which its label or data do not qualify, and where it
has promised to wait for a decision on dropping commands. Looking ahead changes no machine.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from consensus.deployment.switch import rules
from consensus.deployment.switch.entries import LabelledCommand, digest_of, read_entry
from consensus.deployment.switch.levels import MachineLevels
from consensus.deployment.switch.promises import Promises
from consensus.deployment.switch.rules import Kind, SwitchState, SwitchStep
from consensus.deployment.switch.trials import LastTrial
from consensus.types import Entry

MayReplay = Callable[[int, bytes, bytes | None], bool]
"""Takes an index, a label's digest, and a command or None for a step. Returns whether the member
can pass that entry with its original effect, although the member has another label."""


class Passage(NamedTuple):
    """How many entries a member can pass now. If there is none, the other fields say why.

    Args:
        needed_label: the label of the program that could pass the next entry.
        has_other_levels: that entry is a step that names other migrations than the machines have.
    """

    entry_count: int
    needed_label: str = ""
    has_other_levels: bool = False


class Lookahead(NamedTuple):
    """The facts about a member, besides its label, that decide which entries it may pass."""

    promises: Promises
    trials: LastTrial
    levels: MachineLevels
    stored_layout: Callable[[], str]
    may_replay: MayReplay

    def passage(self, label: str, state: SwitchState, entries: Sequence[Entry]) -> Passage:
        """Return how many ``entries`` a member with ``label`` can pass, starting from ``state``."""
        promises = self.promises.undecided(state)
        for count, entry in enumerate(entries):
            content = read_entry(entry.command)
            if any(entry.index > promise.applied_max for promise in promises):
                return Passage(count, state.label)
            if self.promises.drops_entry(entry.index, content):
                continue
            if isinstance(content, SwitchStep):
                after = state.after(content, entry.index)
                may_pass = rules.may_pass_step(label, state, after)
                if not (may_pass or self.may_replay(entry.index, digest_of(after.label), None)):
                    return Passage(count, after.label)
                is_migrate = after.label != state.label
                if is_migrate and not rules.has_leaders_layout(self.stored_layout(), content):
                    return Passage(count, state.label)  # that program saves the state of Begin
                # The entries before the step can change the levels.
                has_levels = bool(content.levels) and after != state
                if has_levels and (count or not self.levels.allow(content, entry.index)):
                    return Passage(count, after.label, has_other_levels=True)
                state = after
            elif not self._may_apply(label, state, entry.index, content):
                return Passage(count, state.label)
        return Passage(len(entries))

    def _may_apply(
        self, label: str, state: SwitchState, index: int, command: LabelledCommand
    ) -> bool:
        has_label = command.has_label(state.label)
        if command.kind is Kind.MIGRATION and self.trials.avoids_migrations:
            return state.drops(command.kind, has_label=has_label)
        may_apply = rules.may_apply(label, state, command.kind, has_label=has_label)
        return may_apply or self.may_replay(index, command.digest, command.command)
