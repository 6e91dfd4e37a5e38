"""A cancelled start or backup leaves no member running, and no file open or behind."""

import asyncio
import threading

import pytest

from consensus import Node, Replica, proxy
from consensus.backup.file import BackupWriter
from consensus.backup.saving import save_backup
from consensus.engines.native import NativeEngine
from consensus.runtime.concurrency.threads import open_in_thread
from statemachines import Counter
from tests.consensus.hosting.hosts import addresses
from tests.waiting import wait_until


async def cancel_in(monkeypatch, owner, method, call):
    """Cancel a call while a thread is about to run a method for it."""
    original, began, may_run = getattr(owner, method), threading.Event(), threading.Event()
    ended = threading.Event()

    def held(*arguments):
        began.set()
        may_run.wait(60)
        try:
            return original(*arguments)
        finally:
            ended.set()

    with monkeypatch.context() as patch:
        patch.setattr(owner, method, held)
        task = asyncio.create_task(call)
        await wait_until(began.is_set, 60)
        task.cancel()
        asyncio.get_running_loop().call_later(0.02, may_run.set)
        await asyncio.wait([task])
    assert task.cancelled() and ended.is_set()


@pytest.mark.parametrize("method", ["__init__", "write", "finish", "__exit__"])
async def test_a_cancelled_backup_leaves_no_file(method, tmp_path, monkeypatch):
    async def blocks():
        yield b"the beginning"

    await cancel_in(monkeypatch, BackupWriter, method, save_backup(tmp_path / "saved", blocks()))
    assert not list(tmp_path.iterdir())


async def test_a_cancelled_replica_releases_its_directory_and_port(tmp_path, monkeypatch):
    members = addresses("a")

    async def add():
        replica = Replica("a", members, tmp_path)
        counter = replica.replicate(Counter())
        async with replica:
            return await counter.add.aio()

    await cancel_in(monkeypatch, Replica, "start", add())
    assert await add() == 1


async def test_a_cancelled_node_releases_its_directory_and_port(tmp_path, monkeypatch):
    members, waits = addresses("a"), asyncio.Event()

    async def run(node):
        async with node:
            return await proxy(node, Counter).add.aio()

    async def long_replay():
        monkeypatch.undo()
        waits.set()
        await asyncio.Future()

    first = Node(Counter(), NativeEngine("a", members, tmp_path))
    monkeypatch.setattr(first._applier, "wait_delivered", long_replay)
    task = asyncio.create_task(run(first))
    await waits.wait()
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()
    assert await run(Node(Counter(), NativeEngine("a", members, tmp_path))) == 1


async def test_what_opens_after_the_caller_has_left_is_closed():
    may_open, closed = threading.Event(), []
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await open_in_thread(lambda: may_open.wait(60) and "file", closed.append, 0)
    assert not closed
    may_open.set()
    await wait_until(lambda: closed == ["file"], 60)
