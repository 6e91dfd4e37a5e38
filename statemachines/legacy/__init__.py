"""Converts the data of a ``SessionMachine``, which Raftyard provided up to release 0.12."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import attrs

from consensus import BackupInfo, ConfigError, MachineSet, Replay, StateMachine
from consensus.backup.file import open_backup, write_backup
from consensus.backup.history import read_history
from consensus.errors import DataDamaged
from consensus.machines.adapter import adapter_of, require_machine
from consensus.machines.sessions import split_sessions
from consensus.machines.state.machine_record import MachineRecord
from consensus.machines.wrapped import reject_wrapped
from statemachines.legacy.sessions import SessionReader, is_session

__all__ = ["remove_sessions"]


def remove_sessions(
    machine: StateMachine, source: Path | str, backup: Path | str, *, skip_calls: Sequence[str] = ()
) -> BackupInfo:
    """Write a backup that has the state of each machine inside a ``SessionMachine``, without it.

    Restore that backup on all members, and call the machines through proxies. ``source`` is not
    changed. The other machines of a set keep their states.

    A member's directory can be missing the group's last commands. So stop all members, convert the
    directory of each, and restore the backup with the highest ``(term, index)``. The commands at
    the end of a crashed member's log are included, because they may have been acknowledged.

    Example::

        info = remove_sessions(Shop(), "a.raftyard", "a.backup")
        print(info.term, info.index)

    Args:
        machine: a new instance of the machine, or a ``MachineSet`` of all machines, without any
            wrapper. Its commands must do what they did when they were logged.
        source: the data directory of a stopped member, or a backup.
        backup: the path of the new backup.
        skip_calls: see ``Replica``.

    Raises:
        ConfigError: the member still runs, or ``source`` has no sessions.
        StorageError: the data are damaged, or belong to other machines.
    """
    require_machine(machine)
    reject_wrapped(machine)
    where: dict[str, Any]
    commands: list[bytes] = []
    if Path(source).is_dir():
        commands = _logged_commands(Path(source))
        record, where = MachineRecord(Path(source)), {"directory": source, "uncommitted": True}
    else:
        with open_backup(source) as reader:
            record, where = MachineRecord(None, reader.info.machine), {"backup": source}
    replayed = _with_readers(machine, record)
    # Without a record, other commands would all be refused, and the backup would be empty.
    if replayed is None or (commands and not (record.machine or any(map(is_session, commands)))):
        raise ConfigError(f"{source} has no data of a SessionMachine, so it needs no conversion")
    with tempfile.TemporaryDirectory(prefix="raftyard-") as temporary:
        with Replay(replayed, skip_calls=skip_calls, **where) as replay:
            parts = replayed.machines.values() if isinstance(replayed, MachineSet) else [replayed]
            for each in parts:
                if isinstance(each, SessionReader):
                    each.omits_sessions = True
            replay.save(replayed_backup := Path(temporary, "backup"))
        with open_backup(replayed_backup) as saved:
            info = attrs.evolve(saved.info, machine=_without_wrappers(saved.info.machine))
            return write_backup(backup, info, saved.chunks())


def _logged_commands(directory: Path) -> list[bytes]:
    """Return the log of a directory, or raise if it may be incomplete."""
    history = read_history(directory)
    if history.is_in_use():
        raise ConfigError(f"a member still runs in {directory}. Stop all members first")
    if history.damage:
        raise DataDamaged(
            f"the log in {directory} is damaged: {history.damage}. Use another member's directory"
        )
    return [entry.command for entry in history.entries]


def _with_readers(machine: StateMachine, record: MachineRecord) -> StateMachine | None:
    """Return the machines as the record has them, or None if it has no sessions."""
    if not record.machine:  # the first release wrote no record
        return SessionReader(machine, "SessionMachine", adapter_of(machine).default_name)
    if not record.is_set:
        return _reader(machine, record.machine) if split_sessions(record.machine)[0] else None
    stored = {k: each[-1] for k, each in record.commands.items() if split_sessions(each[-1])[0]}
    if not stored:
        return None
    given = machine.machines if isinstance(machine, MachineSet) else {}
    readers = {name: _reader(given[name], stored[name]) for name in stored.keys() & given.keys()}
    if not readers:
        names = ", ".join(f"{name}=..." for name in record.commands)
        raise ConfigError(f"the data belong to a set of machines. Pass MachineSet({names})")
    return MachineSet(**(given | readers))


def _reader(machine: StateMachine, stored: str) -> SessionReader:
    wrapper, recorded = split_sessions(stored)
    if recorded not in (identity := adapter_of(machine).identity()).names:
        raise ConfigError(
            f"the sessions contain a {recorded}, not a {identity.name}. Pass that machine. If its "
            f'class was renamed, declare renamed_from="{recorded}"'
        )
    return SessionReader(machine, wrapper, recorded)


def _without_wrappers(content: Any) -> dict[str, Any]:
    """Return the content of ``machine.json`` with the names of the wrapped classes."""
    record = MachineRecord(None, content)
    if not record.is_set:
        return {**content, "machine": split_sessions(record.machine)[1]}
    classes = {k: [split_sessions(each)[1] for each in v] for k, v in record.commands.items()}
    return {**content, "commands": classes}
