"""Finds the changes with which two programs could give one log entry different effects.

Such a change is an *obstacle* to a rolling restart under the same label, because old and new code
then apply the same entries side by side. Comparing code cannot prove that the effects differ, so an
obstacle is a warning, and never prevents a member from starting.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Final

from consensus.machines.commands.versions import PREFIX
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.command_code import MACHINE, is_same_part
from consensus.machines.source.fingerprints import has_changed
from consensus.machines.source.whole_code import whole_code_of
from consensus.services.descriptions.findings import Change
from consensus.services.descriptions.programs import (
    CommandDescription,
    MachineDescription,
    lost_calls,
)
from consensus.services.descriptions.shapes import Shape, changed_meaning, fields_in

_SWITCH: Final = "Give the program a new label, and deploy it with a switch"
_SWITCH_OR_VERSION: Final = (
    "Unless every command behaves exactly as before, give the program a new label and deploy it "
    "with a switch, or declare a version"
)
_READING_ALL_FIELDS: Final = frozenset(
    {"vars", "__dict__", "repr", "asdict", "astuple", "to_builtins", "__struct_fields__"}
    | {"_asdict", "model_dump", "model_dump_json"}
    | {"dataclasses.fields", "attr.fields", "msgspec.fields"}
    | {"msgspec.encode", "msgspec.json_encode", "msgspec.msgpack_encode"}
)
"""Names, and functions of libraries, whose results change with the fields of a record."""


class Obstacles:
    """Iterates over the obstacles in one machine.

    Args:
        table: the methods of the new program.
        previous, present: the machine's descriptions in the old and the new program.
        stored_classes: the changed classes that have instances in the stored data.
    """

    def __init__(
        self,
        table: MethodTable,
        previous: MachineDescription,
        present: MachineDescription,
        stored_classes: Collection[str],
    ) -> None:
        self._table = table
        self._machine = table.machine.__name__
        self._code = whole_code_of(table)
        self._previous = previous
        self._present = present
        self._previous_commands = previous["commands"] or {}
        self._commands = present["commands"] or {}
        self._used = {*self._code.classes, *self._previous_argument_classes(), *stored_classes}

    def _previous_argument_classes(self) -> set[str]:
        if "argument_classes" in self._previous:
            return set(self._previous["argument_classes"])
        # A description of release 0.4 has only the outermost class of each annotation.
        names = set(self._present.get("argument_classes", ()))
        for command in self._previous_commands.values():
            names = names.union(*command.get("annotations", {}).values())
        return names

    def __iter__(self) -> Iterator[Change]:
        yield from (Change(text, _SWITCH_OR_VERSION) for text in self.changed_code())
        for each in sorted(
            {*self._previous.get("unique", ())} ^ {*self._present.get("unique", ())}
        ):
            yield Change(f"only one program has the unique constraint {each}", _SWITCH)
        for name, command in self._previous_commands.items():
            if not name.startswith(PREFIX):
                for text in self._lost_calls(name, command):
                    yield Change(f"{text}, but other members can still log such calls", _SWITCH)
        for name in sorted(self._used & self._previous["classes"].keys()):
            yield from (Change(text, _SWITCH) for text in self._changed_class(name))

    def changed_code(self) -> Iterator[str]:
        """Yield a message for each changed command, and for changed code that commands use."""
        if self._present.get("version", 1) > self._previous.get("version", 1):
            return  # the code must keep the old behaviour until that version is activated
        before = self._previous.get("parts", {})
        after = self._present.get("parts", {})
        if "further_parts" in self._previous:
            before = before | self._previous["further_parts"]
            after = after | self._present.get("further_parts", {})
        common = before.keys() & after.keys()
        changed = {part for part in common if not is_same_part(before[part], after[part])}
        for method in self._table:
            name = method.oldest_names({}).method
            if (
                name.startswith(PREFIX)
                or name not in self._commands.keys() & self._previous_commands
            ):
                continue
            part = f"{MACHINE}.{name}"
            codes = self._previous_commands[name]["code"], self._commands[name]["code"]
            # Programs without source, and descriptions of release 0.4, have only fingerprints.
            if part in changed if part in common else has_changed(*codes):
                yield f"the code of the command {self._machine}.{method.name} has changed"
            changed.discard(part)
        for part in sorted(changed):
            name = part.replace(f"{MACHINE}.", f"{self._machine}.")
            yield f"commands of {self._machine} may depend on a change in {name}"

    def _lost_calls(self, name: str, before: CommandDescription) -> Iterator[str]:
        """Yield why an old call of the command ``name`` would now fail, or lose an argument.

        ``before`` describes the command in the old program.
        """
        command = f"{self._machine}.{name}"
        if (after := self._commands.get(name)) is None:
            yield f"the command {command} is gone"
        else:
            yield from lost_calls(command, before, after)

    def _changed_class(self, name: str) -> Iterator[str]:
        before = self._previous["classes"][name]
        after = self._present["classes"].get(name)
        if after is None:
            if "alias_of" not in before:
                yield f"the class {name} is gone, but other members can still log or store it"
            return
        present_name = after.get("alias_of", name)
        if present_name not in (before.get("alias_of"), *self._previous["classes"]):
            yield f"the previous program does not know {name} by its new name {present_name}"
        if change := changed_meaning(name, before, after, ()):
            yield change.text
        elif "members" in before:
            yield from self._changed_members(present_name, before, after)
        elif "storage" in before:
            yield from self._changed_record(present_name, before, after)

    def _changed_members(self, name: str, before: Shape, after: Shape) -> Iterator[str]:
        old = before["members"]
        new = after.get("members", {})
        if lost := [member for member, value in old.items() if value not in new.values()]:
            yield f"{name} lacks the value of {lost[0]}, which other members can still use"
        elif list(old.items()) != list(new.items()) and name in self._code.operands:
            yield f"{name} has other members, and commands look them up or list them"
        elif not old.items() <= new.items() and "name" in self._code.names:
            yield f"a member of {name} has another name, which commands may read"

    def _changed_record(self, name: str, before: Shape, after: Shape) -> Iterator[str]:
        old = fields_in(before)
        new = fields_in(after)
        defaults = after.get("defaults", {})
        for field, default in before.get("defaults", {}).items():
            if field in new and defaults.get(field) != default and name in self._code.classes:
                yield f"{name}.{field} has another default"
        for field in sorted({*after["required"]} - {*old}):
            yield f"{name}.{field} has no constant default for the values of other members"
        if removed := [field for field in old if field not in new]:
            yield _removed_field(name, removed[0], after)
        elif reason := self._why_fields_matter(name, before, after):
            yield f"the fields of {name} have changed, and {reason}"

    def _why_fields_matter(self, name: str, before: Shape, after: Shape) -> str:
        """Return why a change to the fields of the class ``name`` could affect commands, or "".

        ``before`` and ``after`` describe the class in the old and the new program. For example, if
        ``Order`` swaps two fields and a command calls ``Order("ann", 5)``, the result is "commands
        pass them by position".
        """

        def differs(*keys: str) -> bool:
            return any(key in before and before.get(key) != after.get(key) for key in keys)

        code = self._code
        old = fields_in(before)
        new = fields_in(after)
        if "private" in before or "private" in after:  # a model of pydantic
            if differs("fields", "private"):
                return "model_dump() and model_fields_set can differ between members"
            if differs("types") and name in code.classes:
                return "commands validate them"
        if differs("is_tuple") or (after.get("is_tuple") and old != new):
            return "tuples are compared and unpacked by position"
        if new[: len(old)] != old and name in code.positional:
            return "commands pass them by position"
        readers = _READING_ALL_FIELDS & (code.names | code.library_functions)
        if readers and (old != new or differs("storage")):
            return f"commands use {min(readers)}"
        return ""


def _removed_field(name: str, field: str, after: Shape) -> str:
    if field in after.get("inherited_names", ()):
        return (
            f"{name}.__renamed_fields__ does not repeat {field!r} of its base class, so the "
            "previous program cannot read new values"
        )
    return f"{name}.{field} is gone, but the records that other members create still have it"
