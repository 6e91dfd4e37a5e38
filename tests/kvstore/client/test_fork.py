"""Clients in forked processes, as multiprocessing, gunicorn --preload and Celery make them."""

from __future__ import annotations

import socket

import pytest

from tests.kvstore.client.forks import run
from tests.kvstore.processes import Process

pytestmark = [pytest.mark.slow, pytest.mark.new_interpreter]


def test_blocking_clients(server: Process) -> None:
    program = """
        unused = Client(endpoint)
        with Client(endpoint) as client:
            client.put("/fork", "1")
            child(lambda: get(client))
            child(lambda: get(unused))
            child(get_with_own)
            child(lambda: asyncio.run(aget_with_own()))
            print(json.dumps(get(client)))
    """
    assert run(program, server.endpoint) == ["1"] * 5


def test_asyncio_clients(server: Process) -> None:
    program = """
        async def main():
            async with AsyncClient(endpoint) as client, AsyncClient(endpoint) as unused:
                await client.put("/fork", "1")
                child(get_with_own, os._exit)  # asyncio cannot end a task of the parent's loop
                return client, unused
        client, unused = asyncio.run(main())
        child(lambda: asyncio.run(aget(client)))
        child(lambda: asyncio.run(aget(unused)))
        child(lambda: asyncio.run(aget_with_own()))
        print(json.dumps(asyncio.run(aget(client))))
    """
    assert run(program, server.endpoint) == ["1"] * 5


def test_leases_and_locks_stay_with_the_parent(server: Process) -> None:
    program = """
        def leave(held, client):
            manager, lock = held
            answers = [lock.is_held, lock.lease.is_lost]
            manager.__exit__(None, None, None)
            return [*answers, client.get(lock.key) is not None]

        with Client(endpoint) as client:
            manager = client.lock("/fork-lock")
            with manager as lock:
                child(lambda: leave((manager, lock), client))
                print(json.dumps(lock.is_held and client.get(lock.key) is not None))
    """
    assert run(program, server.endpoint) == [[False, True, True], True]


def test_an_inherited_watch_goes_on_in_both(server: Process) -> None:
    program = """
        with Client(endpoint) as client:
            with client.watch("/fork-watch") as watch:
                client.put("/fork-watch", "1")
                print(json.dumps(next(watch).kv.value.decode()))
                client.put("/fork-watch", "2")
                child(lambda: next(watch).kv.value.decode())
                print(json.dumps(next(watch).kv.value.decode()))
    """
    assert run(program, server.endpoint) == ["1", "2", "2"]


def test_a_stream_in_a_forked_process(server: Process, tmp_path: object) -> None:
    program = f"""
        def work():
            with Client(endpoint) as client:
                with client.lock("/fork-lock", ttl_s=2) as lock, client.lease(2) as lease:
                    with client.watch("/fork-stream") as watch:
                        client.put("/fork-stream", "1", lease=lease.id)
                        seen = next(watch).kv.value.decode()
                    time.sleep(3)
                    size = client.snapshot({str(tmp_path)!r} + "/backup").size_bytes
                    return [seen, lock.is_held, client.get("/fork-stream") is not None, size > 0]

        with Client(endpoint) as client:
            client.put("/fork", "1")
            child(work)
    """
    assert run(program, server.endpoint) == [["1", True, True, True]]


def test_a_call_of_a_forked_process_keeps_its_timeout(server: Process) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        program = f"""
            def work():
                with Client("127.0.0.1:{silent.getsockname()[1]}", timeout_s=1) as own:
                    try:
                        own.get("/fork")
                    except Exception as error:
                        return type(error).__name__

            with Client(endpoint) as client:
                client.put("/fork", "1")
                child(work)
        """
        assert run(program, server.endpoint) == ["EndpointsUnavailable"]
