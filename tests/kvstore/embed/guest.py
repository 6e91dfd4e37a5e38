"""Checks that members leave a process unchanged: ``python -m tests.kvstore.embed.guest 200``."""

import asyncio
import gc
import logging
import os
import resource
import signal
import sys
import tempfile
import threading
import urllib.request

from tests.waiting import wait_until_sync


def process_settings():
    return {
        "signals": [signal.getsignal(number) for number in sorted(signal.valid_signals())],
        "logging": (logging.root.level, list(logging.root.handlers), logging.getLoggerClass()),
        "structlog": "structlog" in sys.modules and sys.modules["structlog"].is_configured(),
        "limit": resource.getrlimit(resource.RLIMIT_NOFILE),
        "collector": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        "hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook),
        "switch interval": sys.getswitchinterval(),
        "loop": asyncio.run(loop_class()),
        "path": list(sys.path),
    }


async def loop_class():
    return type(asyncio.get_running_loop())


def descriptors():
    return len(os.listdir("/proc/self/fd"))


def use_a_member(expected):
    from kvstore.embed import EmbeddedMember

    with EmbeddedMember(client_options={"timeout_s": 30}, bcrypt_cost=4) as member:
        assert member.client.get("key") is None
        member.client.put("key", "value")
        member.client.user_add("ann", "secret")
        with urllib.request.urlopen(f"{member.endpoints[0]}/metrics") as response:
            assert b"etcd_server_has_leader 1" in response.read()
        assert process_settings() == expected


def main(starts):
    resource.setrlimit(resource.RLIMIT_NOFILE, (512, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    gc.disable()  # Resources must not wait for a collection.
    expected = process_settings()
    with tempfile.TemporaryDirectory() as directory:
        tempfile.tempdir = directory
        use_a_member(expected)  # All blocking clients share one thread, which remains.
        before = descriptors()
        for _ in range(starts):
            use_a_member(expected)
        wait_until_sync(lambda: descriptors() <= before, 30)
        assert os.listdir(directory) == []
    gc.collect()
    names = {"MainThread", "kvstore-client"}
    wait_until_sync(lambda: {thread.name for thread in threading.enumerate()} == names, 30)
    print(f"{starts} starts left nothing")


if __name__ == "__main__":
    main(int(sys.argv[1]))
