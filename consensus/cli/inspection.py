"""``raftyard`` commands that show the log and the state, and write past states as backups."""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Callable
from functools import cache, partial
from pathlib import Path
from time import monotonic
from typing import Any, Final

import attrs
import click

from consensus.backup.entries import LogFilter, format_time, select_stored, time_of
from consensus.backup.file import BackupInfo, describe_backup, write_backup
from consensus.backup.history import StoredHistory, read_history
from consensus.backup.replay import Replay, base_states, describe_range, index_at, omitted_commands
from consensus.backup.show import write_backup_json
from consensus.backup.times import LogTimes
from consensus.cli.changed_results import (
    UNKNOWN,
    ChangedResult,
    RecordingReplay,
    first_changed,
    load_program,
    original_results,
)
from consensus.cli.common import serializable_option, with_client
from consensus.client.client import SyncClient
from consensus.errors import ConfigError, Halted
from consensus.statemachine import StateMachine
from consensus.types import Consistency, Position

ARGUMENT_CHARACTERS_MAX: Final = 1000
NAMED_CALLS_MAX: Final = 1000
COMPARISON_TIMEOUT_S: Final = 60.0
COMPARISON_SLOWDOWN: Final = 5
"""The replay without a repair also gets this multiple of the time of the replay with it."""

_PATH: Final = click.Path(path_type=Path)
_INDEX: Final = click.IntRange(min=0)
_data_dir = click.option(
    "--data-dir",
    type=_PATH,
    help="Read this data directory instead of asking --endpoints. It is not modified.",
)
_STATE_OPTIONS: Final = (
    click.option(
        "--machine",
        "machines",
        metavar="[NAME=]MODULE:MACHINE",
        multiple=True,
        help="State machine with which to replay the log, as for `serve`. Can be repeated. "
        "The group's other machines are added if they are built in, or in the same module.",
    ),
    click.option("--index", type=_INDEX, help="Index of the last command to include."),
    click.option("--time", metavar="TIME", help="Include the commands up to this ISO 8601 time."),
    click.option(
        "--from-backup",
        "backup",
        type=_PATH,
        help="Start from this backup, and replay the log on top of it.",
    ),
    click.option("--skip", type=_INDEX, multiple=True, help="Leave out the command at this index."),
    click.option(
        "--rerun-from",
        type=_INDEX,
        help="Rerun the commands from this index onwards with the code of --machine.",
    ),
    click.option(
        "--old-code",
        type=click.Path(exists=True, file_okay=False, path_type=Path),
        metavar="DIR",
        help="With --rerun-from, compare all results with those of the program in this directory.",
    ),
    click.option(
        "--skip-call",
        "skip_calls",
        metavar="NAME",
        multiple=True,
        help="Skip logged calls of this unknown command, as for `serve`.",
    ),
    click.option(
        "--uncommitted", is_flag=True, help="Include commands that may not have been committed."
    ),
)


def _state_options(command: Callable[..., None]) -> Callable[..., None]:
    for option in reversed(_STATE_OPTIONS):
        option(command)
    return command


@click.command("log")
@_data_dir
@click.option("--start-index", type=_INDEX, help="First index to list.")
@click.option("--end-index", type=_INDEX, help="Last index to list.")
@click.option("--since", metavar="TIME", help="Only entries from this ISO 8601 time onwards.")
@click.option("--until", metavar="TIME", help="Only entries up to this ISO 8601 time.")
@click.option(
    "--command", metavar="NAME", help="Only calls of this method, state machine, or MACHINE.METHOD."
)
@click.option(
    "--kind", metavar="KIND", help="Only entries of this kind: call, repeat, data, vote, ..."
)
@click.option(
    "--contains", metavar="TEXT", help="Only entries whose arguments or metadata contain this text."
)
@click.option(
    "-n",
    "--last",
    type=_INDEX,
    help="List only this many matching entries, from the end of the log.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object per line.")
@with_client
def show_log(client: SyncClient, data_dir: Path | None, as_json: bool, **conditions: Any) -> None:
    """List the commands in a member's Raft log.

    Each line shows the index, time, command and arguments. The periodic renewal entries of running
    event consumers are hidden unless you pass --json or --kind consumers.
    """
    where = LogFilter(**conditions, omit_renewals=not (as_json or conditions["kind"]))
    read = (
        client.read_log
        if data_dir is None
        else partial(select_stored, data_dir, read_all=cache(_history))
    )
    if not (found := read(where)) and where.command is not None:
        others = read(attrs.evolve(where, command=None, kind="call", last=NAMED_CALLS_MAX))
        if names := ", ".join(sorted({each.name for each in others})):
            _warn(
                f"no entry matches {where.command}. A renamed command is logged under its oldest "
                f"name. The last calls are of {names}"
            )
    for each in found:
        line = json.dumps(each.to_json()) if as_json else str(each)
        is_cut = not as_json and len(line) > ARGUMENT_CHARACTERS_MAX
        click.echo(f"{line[:ARGUMENT_CHARACTERS_MAX]}... (see --json)" if is_cut else line)


@click.command()
@_data_dir
@_state_options
@serializable_option
@with_client
def state(client: SyncClient, data_dir: Path | None, serializable: bool, **options: Any) -> None:
    """Print the state of a group or data directory as JSON."""
    with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
        file = Path(temporary, "state.backup")
        if data_dir is not None:
            _save(file, _history(data_dir), **options)
        elif {options["index"], options["rerun_from"]} != {None} or any(options.values()):
            raise click.UsageError("The options for a past state need --data-dir.")
        else:
            consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
            client.backup(file, consistency=consistency)
        write_backup_json(file, sys.stdout)


@click.command()
@click.argument("file", type=_PATH, required=False)
@click.option(
    "--data-dir", type=_PATH, required=True, help="The member's data directory. It is not modified."
)
@_state_options
def extract(file: Path | None, data_dir: Path, **options: Any) -> None:
    """Create a backup of a past state from a member's snapshots and log.

    Choose the state with --index or --time. Without FILE, the command only prints which states are
    available.
    """
    history = _history(data_dir)
    click.echo(f"{data_dir} has {describe_range(history)}")
    bases = base_states(history)
    if history.entries and (not bases or (bases[0] and history.entry(bases[0].position.index))):
        click.echo(f"--from-backup accepts backups from index {history.base_index} on")
    if file is not None:
        info = _save(file, history, **options)
        date_ms = LogTimes(history).date_ms(Position(info.index, info.term, info.clock_ms))
        time = f", {format_time(time_of(date_ms))}" if date_ms else ""
        click.echo(f"saved {file} (index {info.index}{time})")


def _history(directory: Path) -> StoredHistory:
    history = read_history(directory)
    if history.damage:
        _warn(f"the log is read only up to index {history.last_index}: {history.damage}")
    return history


def _save(
    file: Path, history: StoredHistory, machines: tuple[str, ...], **options: Any
) -> BackupInfo:
    """Write the state that the options describe as a backup."""
    index, time = options.pop("index"), options.pop("time")
    old_code = options.pop("old_code")
    if old_code is not None and options["rerun_from"] is None:
        raise click.UsageError("--old-code needs --rerun-from.")
    if index is not None and time is not None:
        raise click.UsageError("Give either --index or --time.")
    if options["uncommitted"]:
        history.commit_index = history.last_index
    if index is None:
        index = history.commit_index if time is None else index_at(history, time)
        if omission := omitted_commands(history, index):
            _warn(f"{omission}. Use another member's directory, or --uncommitted")
    if not machines:
        stored = [each for each in history.snapshots if each.position.index == index]
        if index > history.commit_index:
            raise ConfigError(
                f"index {index} is not available: {history.directory} has {describe_range(history)}"
            )
        if options["rerun_from"] is not None:
            raise click.UsageError("--rerun-from needs the code to run: --machine MODULE:MACHINE")
        if options["skip"] or options["backup"] or not stored:
            raise ConfigError(
                f"the state at index {index} is not in a snapshot. To apply the log, name the "
                "group's machine: --machine MODULE:MACHINE"
            )
        info = describe_backup(stored[-1].position, history.directory, history.members)
        return write_backup(file, info, stored[-1].chunks())
    with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
        options |= {"directory": history.directory, "index": index}
        machine = load_program(machines, options, Path(temporary))
        if options["skip"] or options["rerun_from"] is not None:
            return _save_repair(file, machine, machines, options, old_code)
        with Replay(machine, **options) as replay:
            _report_code(replay, is_chosen=bool(options["backup"]))
            return replay.save(file)


def _report_code(replay: Replay[Any], *, is_chosen: bool) -> None:
    """Say which commands have run with the code that the operator has passed."""
    first, last = replay.first_index, replay.index
    if first < last:
        click.echo(f"the commands {first + 1} to {last} have run with this code", err=True)
    if first and not is_chosen:
        _warn(
            f"the state at index {first} is from a snapshot, so no command up to that "
            "index has run again. To apply corrected code to such commands, add --rerun-from INDEX"
        )


def _save_repair(
    file: Path,
    machine: StateMachine,
    names: tuple[str, ...],
    options: dict[str, Any],
    old_code: Path | None,
) -> BackupInfo:
    """Write the state after skipping or rerunning commands, and list the results that change."""
    began_s = monotonic()
    with RecordingReplay(machine, **options) as replay:
        _report_code(replay, is_chosen=True)
        info = replay.save(file)
    timeout_s = COMPARISON_TIMEOUT_S + COMPARISON_SLOWDOWN * (monotonic() - began_s)
    original: dict[int, str] = {}
    is_exact = options["rerun_from"] is None or old_code is not None
    if old_code is not None or min(options["skip"], default=info.index) < info.index:
        try:
            original = original_results(names, options, old_code, timeout_s)
        except Halted as error:
            _warn(f"the results of later calls were not compared. Without the repair, {error}")
            if options["rerun_from"] is None:
                return info
            is_exact = False
    if not is_exact:
        _warn(
            "the log has no results, so each rerun call that now raises an exception is listed, "
            "and other changes are not. To compare all results, add --old-code with the directory "
            "of the program that ran them"
        )
        original |= {at: UNKNOWN for at in replay.raised if at >= options["rerun_from"]}
    _list_changes(replay.changes_from(original, first_changed(options)), is_exact=is_exact)
    return info


def _list_changes(changes: list[ChangedResult], *, is_exact: bool) -> None:
    if changes:
        calls, have = ("call", "has") if len(changes) == 1 else ("calls", "have")
        _warn(
            f"{len(changes)} later {calls} {have if is_exact else 'may have'} a different result:"
        )
    elif is_exact:
        click.echo("no later call has a different result", err=True)
    for command, before, after in changes:
        for line in str(command), f"  before: {before}", f"  now:    {after}":
            ellipsis = "..." if len(line) > ARGUMENT_CHARACTERS_MAX else ""
            click.echo(line[:ARGUMENT_CHARACTERS_MAX] + ellipsis, err=True)


def _warn(text: str) -> None:
    click.echo(f"warning: {text}", err=True)
