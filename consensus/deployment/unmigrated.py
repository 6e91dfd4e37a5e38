"""Finds the values of an old type that row migrations cannot reach.

An ``Inspector`` sees each value before the object that contains it, so it cannot tell in which
attribute a value is. The state without the migrated tables is therefore encoded and inspected
again. Decoding has neither converted a value nor added a missing attribute.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import Any

from consensus.codec import Table
from consensus.codec.pieces import no_garbage_collection
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.deployment.counting import CountingReader
from consensus.deployment.stored_values import Inspector, changed_items
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.state.stored_rows import as_texts, replace_groups
from consensus.services.descriptions.findings import Change, Findings
from consensus.services.descriptions.programs import MachineDescription
from consensus.services.descriptions.shapes import oldest_name
from consensus.statemachine import run_steps


def old_types_outside(
    tables: Collection[str],
    name: str,
    adapter: MethodAdapter,
    state: dict[str, Any],
    previous: MachineDescription,
    present: MachineDescription,
) -> Counter[Change]:
    """Count the values that need a migration, and are not rows of the attributes ``tables``.

    ``state`` is the decoded state of the machine ``name``, which ``previous`` has written.

    Raises:
        SnapshotFailed: the program cannot encode these values.
    """
    machine, codec, found = adapter.machine, adapter.table.codec, Findings()
    migrated = _migrated_attributes(type(machine), tables, state)
    for change in changed_items(name, type(machine), state, previous, present, codec, migrated):
        found.add(change)
    found.settle(are_repeated=False)

    described = _with_current_names(previous, present)
    shapes = present["classes"]
    changed = [each for each, shape in described["classes"].items() if shape != shapes.get(each)]
    inspector = Inspector(codec.classes, described, present, lambda change, _: found.add(change))

    writer = codec.for_state_of(machine)
    # Like the machine, a migrated table is then written as a mere reference wherever it occurs.
    writer.owner |= {id(state[each]): state[each] for each in migrated}
    rest = {each: value for each, value in state.items() if each not in migrated}
    chunks = replace_groups(JsonSnapshot(name, rest, writer).chunks(), changed, as_texts)
    with no_garbage_collection():
        run_steps(CountingReader(chunks, inspector.for_state_of(machine), found.settle).read())
    return found.old_types_in("")


def _migrated_attributes(kind: type, tables: Collection[str], state: dict[str, Any]) -> set[str]:
    """Return every attribute that refers to one of the ``tables``, even under another name."""
    oldest = {oldest_name(kind, each) for each in tables}
    ids = {id(value) for each, value in state.items() if oldest_name(kind, each) in oldest}
    return {each for each, value in state.items() if type(value) is Table and id(value) in ids}


def _with_current_names(
    previous: MachineDescription, present: MachineDescription
) -> MachineDescription:
    """Add the old shape of each renamed class under its new name, with which it is encoded now."""
    described, shapes = previous.copy(), present["classes"]
    described["classes"] = old_shapes = dict(previous["classes"])
    for old_name in previous["classes"].keys() & shapes.keys():
        old_shapes.setdefault(shapes[old_name].get("alias_of", old_name), old_shapes[old_name])
    return described
