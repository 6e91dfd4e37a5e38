"""The manual names the method of ``Replica``, or none, for each command of ``raftyard``."""

from __future__ import annotations

import re

import click

from consensus import Replica
from consensus.cli import main
from consensus.problems import Code
from docs.tools.public import public_names
from docs.tools.sections.from_python import IN_PYTHON


def commands(group: click.Group, prefix: str = "") -> dict[str, click.Command]:
    context = click.Context(group)
    found = {}
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            found |= commands(command, f"{name} ")
        else:
            found[prefix + name] = command
    return found


def test_the_table_has_each_command_and_only_existing_options() -> None:
    existing = commands(main)
    assert existing.keys() == {name for name in IN_PYTHON if " --" not in name}
    for name, option in (form.split() for form in IN_PYTHON if " --" in form):
        assert any(option in parameter.opts for parameter in existing[name].params)


def test_each_name_in_python_is_public() -> None:
    public = {*public_names(), *(f"Replica.{it}" for it in dir(Replica) if it[0] != "_")}
    assert {name for names in IN_PYTHON.values() for name in names} - public == set()


def test_each_command_in_a_remedy_has_a_row() -> None:
    named = {it for code in Code for it in re.findall("`raftyard ([^`]*)`", code.remedy)}
    assert len(named) > 3
    assert {it for it in named if not any(row.startswith(it) for row in IN_PYTHON)} == set()
