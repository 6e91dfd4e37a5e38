"""Three copies of a program that embeds kvstore."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from consensus.launcher.ports import free_addresses
from tests.interop import require_program
from tests.waiting import wait_until_sync

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
@pytest.mark.interop
def test_two_copies_continue_when_the_leader_is_killed(tmp_path):
    etcdctl = require_program("etcdctl")
    peers = free_addresses(3)
    copies = {}

    def last(name, subject):
        lines = re.findall(f"^{subject}: (.*)\n", (tmp_path / name).read_text(), re.MULTILINE)
        return lines[-1] if lines else ""

    def agree():
        leaders = {last(name, "leader") for name in copies}
        listed = [re.findall(r"(\w)=", last(name, "copies")) for name in copies]
        is_complete = all(names == list(copies) for names in listed)
        return is_complete and len(leaders) == 1 and leaders <= copies.keys()

    def control(*words):
        endpoint = last(min(copies), "endpoint")
        command = [etcdctl, "--endpoints", endpoint, "--command-timeout=30s", *words]
        return subprocess.check_output(command, text=True)

    def share(text):
        control("put", "/app/config/greeting", text)
        expected = f"greeting={text}"
        wait_until_sync(lambda: all(last(name, "config") == expected for name in copies), 30)

    with ExitStack() as cleanup:
        for name in "abc":
            copies[name] = subprocess.Popen(
                [sys.executable, "-m", "examples.kvstore.embedded", name, "--peers", *peers],
                cwd=tmp_path,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                stdout=cleanup.enter_context((tmp_path / name).open("w")),
            )
            cleanup.enter_context(copies[name])
            cleanup.callback(copies[name].kill)
        wait_until_sync(agree, 50)
        share("hello")
        copies.pop(last("a", "leader")).kill()
        wait_until_sync(agree, 50)
        share("again")
        keys = control("get", "--prefix", "--keys-only", "/app/copies/").split()
        assert keys == [f"/app/copies/{name}" for name in copies]
        for copy in copies.values():  # the last one has no quorum
            copy.terminate()
            assert copy.wait(60) == 0
