"""The data directory of a member, locked by its process.

``DATA/member/`` contains ``lock``, ``identity.json`` (the member and the cluster that the data
belong to), ``db/`` (the store), ``engine/`` (the log), and ``last-life`` while a process serves or
after a fatal error (``kvstore.server.previous_run``).
An engine of the form "module:Name" keeps its files in ``DATA/``, and ``engine/`` has only its name
and the cluster token.

``DATA/restore.part/`` exists during the restore of a backup, and after an interrupted one. Then
``DATA/member/`` is missing, and no server starts with an empty store instead.
"""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Final

from consensus.errors import StorageError
from consensus.runtime.system.file_errors import directory_errors, read_file, with_remedy
from consensus.storage.durable import (
    lock_file,
    make_directory,
    replace_text,
    sync_directory,
    unlock_file,
)
from kvstore.cluster.identity import Identity

FORMAT_VERSION: Final = 1
RESTORE_PART: Final = "restore.part"


def read_identity(path: Path) -> Identity | None:
    """Return the member to which a data directory belongs, or None if that is unknown."""
    try:
        found = json.loads(read_file(path / "member" / "identity.json") or b"")
        return Identity(
            int(found["cluster_id"], 16),
            int(found["member_id"], 16),
            str(found["name"]),
            {},
            bool(found.get("joined", False)),
        )
    except ValueError, KeyError, TypeError:
        return None


def refuse_etcd_directory(path: Path, name: str) -> None:
    """Raise ``StorageError`` with the migration command if etcd wrote the data directory."""
    with directory_errors(path):
        found = {each.name for each in path.glob("member/*")}
    if "identity.json" in found or not found & {"wal", "snap"}:
        return
    target = f"{path.absolute()}.kvstore"
    command = ["kvctl", "snapshot", "restore", str(path), "--data-dir", target, "--name", name]
    raise StorageError(
        f"data directory {path} holds data of etcd itself. To migrate it, stop etcd, run "
        f"`{shlex.join(command)}` with this member's --initial-cluster, "
        "--initial-advertise-peer-urls and --initial-cluster-token, and start kvstore with the new "
        "--data-dir. Restore all members of a cluster from the same directory or snapshot"
    )


class WrongEngine(StorageError):
    """The log in a data directory belongs to another engine."""

    def __init__(self, path: Path, found: str, wanted: str) -> None:
        super().__init__(
            f"data directory {path} was written by --engine {found}, but this member uses "
            f"--engine {wanted}"
        )
        self.path = path
        self.found = found
        self.wanted = wanted


class DataDirectory:
    """The locked data directory of a member, created if it does not exist.

    ``engine`` is the engine that uses it; None accepts the log of any engine.
    """

    def __init__(self, path: Path, identity: Identity, *, engine: str | None) -> None:
        self.path = path
        self._member = path / "member"
        if (path / RESTORE_PART).exists() and not self._member.exists():
            raise StorageError(
                f"a restore was interrupted in data directory {path}: run `kvctl "
                f"snapshot restore` again, or remove {path / RESTORE_PART} to begin without data"
            )
        try:
            refuse_etcd_directory(path, identity.name)
            make_directory(self._member)
            self._lock = lock_file(
                self._member / "lock",
                subject=f"data directory {path}",
                advice="stop it, or give this one its own --data-dir",
            )
            try:
                self._check_owner(identity, engine)
                if engine is not None:
                    self._check_engine(engine)
                    make_directory(self.db)
                    make_directory(self.engine)
            except BaseException:
                unlock_file(self._lock)
                raise
        except OSError as error:
            where = error.filename or self._member
            message = f"cannot use data directory {path}: {error.strerror} ({where})"
            raise StorageError(with_remedy(message, error.errno)) from None

    @property
    def db(self) -> Path:
        """The directory of the store."""
        return self._member / "db"

    @property
    def engine(self) -> Path:
        """The directory of the engine's log."""
        return self._member / "engine"

    @property
    def previous_run(self) -> Path:
        """The file of ``PreviousRun``."""
        return self._member / "last-life"

    def record_engine(self, engine: str, token: str | None = None) -> None:
        """Store the name of a plugin engine. Another engine would discard the store.

        ``token`` is the cluster token, once the engine has a log with the members.
        """
        record = {"engine": engine}
        if token is not None:
            record["cluster"] = token
        elif read_engine(self.engine):
            return
        path = self.engine / "identity.json"
        text = json.dumps(record) + "\n"
        try:
            if not path.exists() or path.read_text() != text:
                replace_text(path, text)
        except OSError as error:
            raise StorageError(f"cannot use data directory {self.path}: {error.strerror}") from None

    def sync(self) -> None:
        """Make renames in the directory durable."""
        sync_directory(self._member)

    def close(self) -> None:
        """Release the lock."""
        unlock_file(self._lock)

    def _check_owner(self, identity: Identity, engine: str | None) -> None:
        path = self._member / "identity.json"
        ours = {
            "format_version": FORMAT_VERSION,
            "cluster_id": f"{identity.cluster_id:x}",
            "member_id": f"{identity.member_id:x}",
            "name": identity.name,
            "joined": identity.joined,
        }
        if (content := read_file(path)) is None:
            replace_text(path, json.dumps(ours, indent=1) + "\n")
            return
        try:
            found = json.loads(content)
            if not isinstance(found, dict):
                raise ValueError
        except ValueError:
            advice = _identity_advice(self.path, engine)
            raise StorageError(f"{path} is damaged (not a JSON object). {advice}") from None
        if found.get("format_version") != FORMAT_VERSION:
            raise StorageError(
                f"data directory {self.path} has format version {found.get('format_version')}, "
                f"this release reads version {FORMAT_VERSION}"
            )
        if any(found.get(key) != ours[key] for key in ("cluster_id", "member_id")):
            if engine is None:
                advice = "Pass the values with which the member was started for"
            elif found.get("name") == identity.name:
                advice = (
                    "If these are the right data, add --initial-cluster-state existing; if nothing "
                    "was ever stored there, delete it; otherwise check"
                )
            else:
                advice = (
                    f"If that member has moved here, call it {found.get('name')!r} in --name and "
                    "--initial-cluster; otherwise check"
                )
            raise StorageError(
                f"data directory {self.path} belongs to member {found.get('name')!r} (ID "
                f"{found.get('member_id')}) of cluster {found.get('cluster_id')}, but the settings "
                f"make this member {identity.name!r} (ID {ours['member_id']}) of cluster "
                f"{ours['cluster_id']}. {advice} "
                "--data-dir, --name, --initial-cluster, --initial-advertise-peer-urls and "
                "--initial-cluster-token"
            )
        if found.get("name") != identity.name:  # members may be renamed
            replace_text(path, json.dumps({**found, "name": identity.name}, indent=1) + "\n")

    def _check_engine(self, engine: str) -> None:
        found = read_engine(self.engine, engine)
        if found and found != engine:
            raise WrongEngine(self.path, found, engine)
        converted = self.engine.with_name(f"engine.{engine}")
        if not self.engine.exists() and converted.exists():
            raise StorageError(
                f"data directory {self.path}: its conversion to {engine} was interrupted; run "
                f"`kvstore convert --to {engine}` with this member's flags again to finish it"
            )


def read_engine(directory: Path, configured: str | None = None) -> str:
    """Return the engine that wrote the log in an engine's directory, or "" if there is none."""
    path = directory / "identity.json"
    if (content := read_file(path)) is None:
        return ""
    try:
        return str(json.loads(content)["engine"])
    except (ValueError, KeyError, TypeError) as error:
        advice = _identity_advice(directory.parents[1], configured)
        raise StorageError(f"{path} cannot be read: {error}. {advice}") from None


def _identity_advice(data_dir: Path, engine: str | None) -> str:
    """Return the repair of a damaged identity file."""
    if engine == "pysyncobj":  # It cannot remove and add members.
        return (
            "Restore the file from a copy. Or stop the clients, save a snapshot from an intact "
            "member, and restore it for all members"
        )
    return (
        f"If the other members run, remove this member from the cluster, delete {data_dir} and add "
        "it again; a member that is alone must restore the file from a copy"
    )


def has_met_peers(directory: Path) -> bool:
    """Return whether the engine in a directory has been connected to another member."""
    try:
        return bool(json.loads(read_file(directory / "identity.json") or b"").get("releases"))
    except ValueError, AttributeError:
        return False


def read_distrust(directory: Path) -> str:
    """Return the reason for which an engine will rebuild the store at its next start, or ""."""
    try:
        return str(json.loads(read_file(directory / "identity.json") or b"").get("distrust", ""))
    except ValueError, AttributeError:
        return ""
