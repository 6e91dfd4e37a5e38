"""Converts the journals and dumps of a stopped PySyncObj cluster.

Name every member, with copies of its files on this machine. The most up-to-date log becomes the
state of all members. The command writes a directory JOURNAL.raft next to each journal and changes
no existing file. Copy each directory next to the journalFile of its member.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import attrs

from consensus.engines.native.startup.bootstrap import state_from_backup, write_data_directory
from consensus.errors import ConsensusError
from consensus.quorum import is_quorum
from consensus.runtime.system import require_unix
from consensus.storage.durable import sync_directory
from consensus.syncobj.cluster.directory import CLUSTER, MEMBER, directory_for
from consensus.syncobj.node import TCPNode
from consensus.syncobj.state import legacy
from consensus.syncobj.state.snapshots import ObjectsHeader


@attrs.frozen
class MemberFiles:
    """A member's address, ``journalFile`` and ``fullDumpFile``; no files if they are lost."""

    address: str
    journal: Path | None = None
    dump: Path | None = None


@attrs.frozen
class _Log:
    """The content of a member's files. ``members`` are those that the files name."""

    address: str
    last_term: int
    last_index: int
    members: set[str]
    dump: bytes
    journal: list[legacy.JournalEntry]


def convert(members: Sequence[MemberFiles], *, custom_serializer: bool = False) -> list[str]:
    """Write a data directory for each member that has files; return the lines of a report.

    Raises:
        ValueError: the files are damaged or incomplete, or were converted before.
        OSError, StorageError: a file cannot be read or written.
    """
    addresses = {member.address: member.address for member in members}
    sources = {member: file for member in members if (file := member.journal or member.dump)}
    if len(addresses) < len(members) or len({file.resolve() for file in sources.values()}) < len(
        sources
    ):
        raise ValueError("two members have the same address or the same file")
    if not is_quorum(len(sources), len(members)):
        raise ValueError("the files of a majority are needed: fewer may lack acknowledged calls")
    for file in sources.values():
        if directory_for(file).exists():
            raise ValueError(f"{directory_for(file)} exists; move it away to convert again")
    logs = (_read_log(member, custom_serializer) for member in sources)
    best = max(logs, key=lambda log: (log.last_term, log.last_index))
    if missing := best.members - addresses.keys():
        raise ValueError(
            f"the cluster also has {', '.join(sorted(missing))}: add --member for each"
        )
    header = ObjectsHeader(kind="converted", journal=best.journal).encode()
    report = [f"using the log of {best.address}: index {best.last_index}, term {best.last_term}"]
    for member, file in sources.items():
        _write_directory(file, addresses, [header, best.dump])
        report.append(f"{member.address}: wrote {directory_for(file)}")
    return report


def _read_log(member: MemberFiles, custom_serializer: bool) -> _Log:
    try:
        if member.journal is not None and _is_mapped(member.journal):
            raise OSError(f"a process uses {member.journal}: stop all members first")
        journal = [] if member.journal is None else legacy.read_journal(member.journal)
        # PySyncObj writes no dump before its first compaction.
        dump = (
            member.dump.read_bytes()
            if member.dump and (member.dump.exists() or not journal)
            else b""
        )
        index, term, members = 1, 0, set[str]()
        if not (dump and custom_serializer):
            if dump:
                index, term, members = legacy.describe_dump(dump)
            journal = legacy.entries_after(journal, index, term)
        elif not journal:
            raise ValueError("--custom-serializer needs a journal to compare the members")
        if journal:
            _, index, term = journal[-1]
        return _Log(
            member.address, term, index, legacy.members_after(members, journal), dump, journal
        )
    except ValueError as error:
        raise ValueError(
            f"{member.address}: {error}. Check the paths and --custom-serializer. If this member's "
            "files are damaged, name only its address"
        ) from error


def _is_mapped(journal: Path) -> bool:
    """Whether a process of this machine has the journal in memory; PySyncObj takes no lock."""
    line_end = b" " + os.fsencode(journal.resolve()) + b"\n"
    for maps in Path("/proc").glob("[0-9]*"):
        try:
            if line_end in (maps / "maps").read_bytes():
                return True
        except OSError:
            continue
    return False


def _write_directory(file: Path, addresses: dict[str, str], chunks: list[bytes]) -> None:
    """Write the directory for ``file``, with the same owner; it appears complete or not at all."""
    target = directory_for(file)
    temporary = Path(tempfile.mkdtemp(prefix=f"{target.name}.", dir=target.parent))
    try:
        write_data_directory(temporary, CLUSTER, MEMBER, state_from_backup(addresses, {}, chunks))
        if os.geteuid() == 0:
            owner = file.stat()
            for path in (temporary, *temporary.rglob("*")):
                os.chown(path, owner.st_uid, owner.st_gid)
        temporary.rename(target)
        sync_directory(target.parent)
    finally:
        shutil.rmtree(temporary, ignore_errors=True)


def _member_files(address: str, *files: str) -> MemberFiles:
    if len(files) > 2:
        raise ValueError("--member takes ADDRESS [JOURNAL [DUMP]]; repeat it for each member")
    return MemberFiles(
        TCPNode(address).id, *(None if file == "-" else Path(file) for file in files)
    )


def create_parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    parser = argparse.ArgumentParser(prog="syncobj_convert", description=__doc__)
    parser.add_argument(
        "--member",
        action="append",
        nargs="+",
        required=True,
        metavar=("ADDRESS", "FILE"),
        help="ADDRESS JOURNAL DUMP; use - for a file that is not configured, and give only "
        "ADDRESS if the files are lost",
    )
    parser.add_argument(
        "--custom-serializer",
        action="store_true",
        help="the dumps were written by your program's own serializer",
    )
    return parser


def main(args: Sequence[str] | None = None) -> int:
    """Run the command, and return its exit status."""
    parser = create_parser()
    options = parser.parse_args(args)
    try:
        require_unix("the conversion")
        members = [_member_files(*words) for words in options.member]
        print("\n".join(convert(members, custom_serializer=options.custom_serializer)))
    except (ValueError, OSError, ConsensusError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
