"""``python -m tests.upgrade.make_samples COMMIT``: data directories and a backup of a release.

For each sample ``stored/COMMIT`` has an archive of the members' directories and a JSON file
with what they contain, as the old release read it. The samples:

- ``native``: a log without a snapshot, which ends within its segment; one member was killed early
  and has only a part of it;
- ``native-snapshot``, ``pysyncobj-snapshot``: a snapshot, and entries after it;
- ``pysyncobj``: a log without a snapshot;
- ``machine-native``, ``machine-pysyncobj``: ``raftyard serve`` with a machine of a user's own;
- ``backup.snap``: ``kvctl snapshot save`` of the first.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

from tests.upgrade import contents
from tests.upgrade.releases import Release, extract
from tests.upgrade.servers import MACHINE, SNAPSHOT_COUNT, Group

STORED: Final = Path(__file__).resolve().parent / "stored"
NO_SNAPSHOT: Final = 10_000
SIZE_MAX: Final = 512 * 1024


def main(commit: str) -> None:
    """Make all samples anew."""
    old = extract(commit)
    (STORED / commit).mkdir(exist_ok=True)
    for engine in ("native", "pysyncobj"):
        for name, count in ((engine, NO_SNAPSHOT), (f"{engine}-snapshot", SNAPSHOT_COUNT)):
            asyncio.run(_make_store(name, engine, count, old))
        _make_machine(f"machine-{engine}", engine, old)


async def _make_store(name: str, engine: str, snapshot_count: int, old: Release) -> None:
    group = Group(_directory(name), engine, release=old, snapshot_count=snapshot_count)
    with group.running() as endpoints:
        async with contents.root(endpoints) as client:
            await contents.write_first(client)
            await contents.write_more(client, 15)
            if name == "native":
                # The first endpoint answers until the end: the last member is behind from now on.
                group.processes["m2"].kill()
            await contents.write_more(client, 30)
            if name == "native":
                await client.snapshot(STORED / old.name / "backup.snap")
            told = await contents.read(client)
        told["hash"] = await contents.hash_at(endpoints[0], told["revision"])
    _keep(name, group, told)


def _make_machine(name: str, engine: str, old: Release) -> None:
    group = Group(_directory(name), engine, MACHINE, old)
    with group.running() as endpoints:
        contents.deliver(endpoints, 1, 3 * SNAPSHOT_COUNT + 7)
        told = {
            "stock": contents.read_stock(endpoints),
            "hash": contents.machine_hashes(endpoints),
        }
    _keep(name, group, told)


def _directory(name: str) -> Path:
    return Path(tempfile.mkdtemp(prefix=f"sample-{name}-"))


def _keep(name: str, group: Group, told: dict[str, Any]) -> None:
    """Pack the members' directories. The zeros that logs reserve become holes."""
    archive = STORED / group.release.name / f"{name}.tar.xz"
    for segment in group.directory.glob("**/*.wal"):
        subprocess.run(["fallocate", "--dig-holes", str(segment)], check=True)
    packing = ["tar", "--sparse", "--format=gnu", "--owner=0", "--group=0", "--sort=name"]
    packing += ["-C", str(group.directory), "-cJf", str(archive), *group.members]
    subprocess.run(packing, check=True)
    assert archive.stat().st_size < SIZE_MAX, f"{archive} is too large for the repository"
    text = json.dumps(told, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    (STORED / group.release.name / f"{name}.json").write_text(text + "\n")
    print(f"{archive.name}: {archive.stat().st_size} bytes, from {group.directory}")


if __name__ == "__main__":
    main(sys.argv[1])
