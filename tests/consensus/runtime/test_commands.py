"""A program imports only the command that runs."""

import subprocess
import sys

import click
import pytest

import chaos.cli
import consensus.cli.app
from consensus.cli.backup import backup

CALL_WITHOUT = """
import sys
sys.modules[sys.argv.pop(1)] = None
from consensus.cli import main
main()
"""


def raftyard_without(module, *arguments):
    command = [sys.executable, "-c", CALL_WITHOUT, module, *arguments]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.mark.parametrize("group", [consensus.cli.app.main, backup, chaos.cli.main])
def test_each_command_is_listed_under_its_name(group):
    assert [command.name for command in group.commands.values()] == list(group.commands)


def test_the_summaries_are_those_of_the_commands():
    main, summaries = consensus.cli.app.main, consensus.cli.app.SUMMARIES
    assert summaries.keys() >= main.commands.keys()
    context = click.Context(main)
    own = {name: main.get_command(context, name).get_short_help_str(200) for name in summaries}
    assert summaries == own


@pytest.mark.slow
@pytest.mark.parametrize("command", ["call", "health"])
def test_a_command_of_a_client_needs_no_engine(command):
    done = raftyard_without("consensus.engines", command, "--help")
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_a_missing_package_of_a_command_is_named_in_one_line():
    done = raftyard_without("uvicorn", "serve")
    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert line.startswith("raftyard: uvicorn is missing: pip install")
