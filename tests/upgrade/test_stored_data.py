"""Data of earlier releases, opened by the present one: nothing is missing, nothing has changed.

``tests/upgrade/make_samples.py`` made the samples and says what is in each.
"""

from __future__ import annotations

import contextlib
import io
import json
from pathlib import Path
from typing import Any

import pytest

from kvstore.cli import server
from kvstore.client import AsyncClient, EtcdError
from tests.kvstore.cli.kvctl.running import kvctl
from tests.upgrade import contents
from tests.upgrade.servers import MACHINE, Group, unpack

pytestmark = pytest.mark.slow


async def check_store(group: Group, told: dict[str, Any]) -> None:
    """Start a group on old data; compare everything at every member, and write once."""
    expected = {name: value for name, value in told.items() if name != "hash"}
    with group.running() as endpoints:
        for endpoint in endpoints:
            async with contents.root([endpoint]) as client:
                assert await contents.read(client) == expected
            assert await contents.hash_at(endpoint, told["revision"]) == told["hash"]
        async with AsyncClient(endpoints, user="ann", password="secret") as ann:
            assert await ann.get("/many/000") is not None
            with pytest.raises(EtcdError, match="permission denied"):
                await ann.get("/versions")
        async with contents.root(endpoints) as client:
            assert (await client.put("/after", "1")).header.revision == told["revision"] + 1


def tear_last_record(member: Path) -> None:
    """Leave the last record of a native log unfinished, as a power failure may."""
    segment = max(member.glob("member/engine/wal/*.wal"))
    content = segment.read_bytes()
    end = len(content.rstrip(b"\0"))
    with segment.open("r+b") as file:
        file.seek(end - 3)
        file.write(bytes(3))


async def test_a_log_that_ends_within_its_segment(samples: Path, tmp_path: Path) -> None:
    """One of the members has only a part of it."""
    told = unpack(samples, "native", tmp_path)
    await check_store(Group(tmp_path), told)


async def test_a_snapshot_with_entries_after_it(samples: Path, tmp_path: Path) -> None:
    """The last record of one member is unfinished, too."""
    told = unpack(samples, "native-snapshot", tmp_path)
    tear_last_record(tmp_path / "m0")
    await check_store(Group(tmp_path), told)


async def test_data_of_pysyncobj(samples: Path, tmp_path: Path) -> None:
    told = unpack(samples, "pysyncobj-snapshot", tmp_path)
    await check_store(Group(tmp_path, "pysyncobj"), told)


@pytest.mark.parametrize("name", ["pysyncobj", "pysyncobj-snapshot"])
async def test_data_of_pysyncobj_are_converted(name: str, samples: Path, tmp_path: Path) -> None:
    told = unpack(samples, name, tmp_path)
    group = Group(tmp_path, "native")
    for member in group.members:
        status, text = convert(group, member)
        assert status == 0, text
        assert "converted from pysyncobj to native" in text
    await check_store(group, told)


def test_data_of_the_native_engine_need_no_conversion(samples: Path, tmp_path: Path) -> None:
    unpack(samples, "native", tmp_path)
    status, text = convert(Group(tmp_path), "m0")
    assert (status, "nothing was done" in text) == (0, True), text


def convert(group: Group, member: str) -> tuple[int, str]:
    """Run ``kvstore convert --to native`` with a member's flags."""
    out = io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(out):
        status = server.run(["convert", "--to", "native", *group.identity_flags(member)])
    return status, out.getvalue()


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
async def test_a_backup_is_restored(engine: str, samples: Path, tmp_path: Path) -> None:
    told = json.loads((samples / "native.json").read_text())
    group = Group(tmp_path, engine, members=("m0",), token="restored")
    words = ("snapshot", "restore", str(samples / "backup.snap"), "--engine", engine)
    done = kvctl((*words, *group.identity_flags("m0")), {})
    assert (done.status, done.stderr) == (0, b"")
    await check_store(group, told)


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
def test_custom_machine(engine: str, samples: Path, tmp_path: Path) -> None:
    told = unpack(samples, f"machine-{engine}", tmp_path)
    with Group(tmp_path, engine, MACHINE).running() as endpoints:
        for endpoint in endpoints:
            assert contents.read_stock([endpoint]) == told["stock"]
        assert contents.machine_hashes(endpoints) == told["hash"]
        contents.deliver(endpoints, 3, 1)
        assert contents.read_stock(endpoints)["anvil"] == told["stock"]["anvil"] + 3
