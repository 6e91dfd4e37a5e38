"""The member of a data directory, for ``Replica.create`` and ``Replica.open``.

A creation takes effect with one rename, so a crash leaves one of these states:

| the directory has | ``create`` | ``open`` |
|---|---|---|
| nothing, or a part of a restore | begins again | refuses |
| only ``creation.json`` | replaces it | founds or joins, as the file says |
| ``identity.json`` and that file | corrects a join, or refuses | continues to found or join |
| only ``identity.json`` | refuses | never founds a group |

The name is used in no group before ``identity.json`` has it, so nothing is lost with a replaced
``creation.json``. Without that file, a directory is like one that the constructor has written.

A corrected join keeps the name and all data: the member may already have voted or acknowledged
entries, even if it has no state yet.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.backup.file import storage_errors
from consensus.backup.restore import clear_directory, restore_backup
from consensus.engines.native.startup.bootstrap import stored_configuration
from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.runtime.system.file_errors import directory_errors
from consensus.storage.creation_record import CreationRecord
from consensus.storage.directory import (
    IDENTITY,
    RESTORING,
    StoredIdentity,
    stored_group,
    stored_identity,
)
from consensus.storage.durable import lock_file, make_directory, sync_parent, unlock_file
from consensus.storage.host_record import HostRecord

log = get_logger(__name__)

NAME_BYTES: Final = 5


@attrs.frozen(kw_only=True)
class StoredMember:
    """The arguments with which the member of a directory starts.

    Args:
        name, members, join, replace_lost: see ``Replica``.
        options: of the engine.
        is_from_log: ``members`` is from the log, because ``host.json`` has no addresses.
        moved: the new addresses that ``open`` has received, which replace those of ``members``.
    """

    name: str
    members: Mapping[str, str]
    join: bool | str = False
    replace_lost: bool = False
    options: Mapping[str, Any] = attrs.Factory(dict)
    is_from_log: bool = False
    moved: Mapping[str, str] = attrs.Factory(dict)

    @classmethod
    def created_by(cls, creation: CreationRecord) -> StoredMember:
        """Return the member whose creation is not complete."""
        return cls(
            name=creation.name,
            members={creation.name: creation.address},
            join=creation.join or False,
            replace_lost=creation.replace_lost,
        )

    def prepare_start(self, directory: Path) -> None:
        """Raise ``StorageError`` unless the directory still has this member."""
        if (name := read_member(directory).name) != self.name:
            raise StorageError(
                f"data directory {directory} now has the member {name}, and not {self.name}: "
                "call Replica.open again"
            )
        if self.is_from_log:  # an address is new if it differs from the recorded one
            with _locked(directory):
                record = HostRecord.read(directory)
                record.addresses = record.addresses or dict(self.members)
                record.write(directory)

    def check_moved_names(self, known: Collection[str]) -> None:
        """Warn of new addresses for other names. No error: the log may lack a new member."""
        if unknown := self.moved.keys() - {self.name, *known}:
            log.warning(
                "members= has unknown names, which are ignored",
                unknown=", ".join(sorted(unknown)),
                members=", ".join(known),
            )


def new_creation(directory: Path, address: str, join: str, replace_lost: bool) -> CreationRecord:
    """Return the record of a new member. A repetition with the same arguments keeps the name."""
    if name := _joining_member(directory, join):
        return CreationRecord(name, address, join, replace_lost)
    creation = CreationRecord(
        f"member-{secrets.token_hex(NAME_BYTES)}", address, join, replace_lost
    )
    with contextlib.suppress(StorageError):  # a damaged record is replaced too
        former = CreationRecord.read(directory)
        if former and attrs.evolve(creation, name=former.name) == former:
            return former
    return creation


def store_creation(directory: Path, creation: CreationRecord) -> None:
    """Store a member that founds or joins a group at its first start."""
    with storage_errors(f"cannot create a member in {directory}"):
        make_directory(directory)
        sync_parent(directory)  # the installer may have created the directory itself
        with _locked(directory):
            if name := _joining_member(directory, creation.join):
                _note_address(directory, name, creation.address)
            else:
                clear_directory(directory)
            attrs.evolve(creation, name=name or creation.name).write(directory)


def _note_address(directory: Path, name: str, address: str) -> None:
    """Record a corrected address as a move. The next startup needs the old address too."""
    record = HostRecord.read(directory)
    if name in record.moved or record.addresses.get(name, address) != address:
        record.moved[name] = address
        record.write(directory)


def store_restored(
    directory: Path, creation: CreationRecord, backup: Path | str, cluster: str | None
) -> None:
    """Store the only member of a group that begins with a backup."""
    members = {creation.name: creation.address}
    info = restore_backup(backup, creation.name, members, directory, cluster=cluster)
    log.info("restored a backup", path=str(backup), created=info.created)


def read_member(directory: Path) -> StoredMember:
    """Return the member of a directory; raise ``StorageError`` if it has none."""
    with directory_errors(directory):
        has_identity = (directory / IDENTITY).exists()
        is_restoring = (directory / RESTORING).exists()
    record, creation = HostRecord.read(directory), CreationRecord.read(directory)
    identity = stored_identity(directory)
    engine = identity.engine if identity else record.engine
    if engine not in ("", "native"):
        raise StorageError(
            f"data directory {directory} was written by the {engine} engine, and Replica.open "
            "needs the native engine. Use Replica(name, members, directory, engine=...)"
        )
    if identity is None:
        if has_identity or ((directory / "wal").exists() and not is_restoring):
            raise StorageError(
                f"{directory / IDENTITY} is missing or damaged. Move the directory away, and join "
                "the group again. Without healthy members, restore a backup, or one that `raftyard "
                "backup extract` makes from this directory"
            )
        if is_restoring:
            raise StorageError(f"a restore into {directory} was interrupted: repeat it")
        if creation is None:
            raise StorageError(
                f"{directory} has no member. Check the path, and that its volume is mounted. Call "
                "Replica.create only to install a new member"
            )
    elif creation is None or creation.name != identity.member:
        return _started_member(directory, identity, record)
    member = StoredMember.created_by(creation)
    return attrs.evolve(member, members={**member.members, **record.addresses, **record.moved})


def _started_member(directory: Path, identity: StoredIdentity, record: HostRecord) -> StoredMember:
    name, group = identity.member, stored_group(directory)
    members, origin = record.addresses, group.origin if group else ""
    if is_from_log := name not in members:
        configuration = stored_configuration(directory, group.cluster if group else "", name)
        members = {peer.id: peer.address for peer in configuration.peers}
    if name not in members:
        raise StorageError(
            f"data directory {directory} does not record the address of {name}. Start this member "
            "once with its original arguments; if the group has removed it, use an empty "
            "directory"
        )
    contacts = [address for other, address in record.joining.items() if other != name]
    # With join=True, a member takes its group only from its log or from a leader. A member that
    # has always been alone must report a damaged log instead, because no leader will repair it.
    has_peers = identity.has_met_peer or len(members) > 1
    return StoredMember(
        name=name,
        members=members,
        join=contacts[0] if contacts else has_peers,
        options={"bootstrap": False, "origin": origin},
        is_from_log=is_from_log,
    )


def _joining_member(directory: Path, join: str) -> str:
    """Return the member whose unfinished join is corrected; "" if the directory has no member.

    Raises:
        StorageError: the directory has any other member, or ``join`` is empty.
    """
    identity = stored_identity(directory)
    if identity is None:
        return ""
    record = HostRecord.read(directory)
    creation = None if record.addresses else CreationRecord.read(directory)
    has_begun = creation is not None and creation.name == identity.member and creation.join
    if join and (record.joining or has_begun):
        return identity.member
    raise StorageError(
        f"{directory} already has the member {identity.member}. Start it with Replica.open, which "
        "takes a new address=. To create another member, move the directory away, or use another "
        "one"
    )


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    subject = f"data directory {directory}"
    with directory_errors(directory):
        lock = lock_file(directory / "lock", subject=subject, advice="stop it first")
    try:
        yield
    finally:
        unlock_file(lock)
