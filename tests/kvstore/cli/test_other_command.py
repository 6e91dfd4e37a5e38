"""A command at a port of the other server names the right command."""

import subprocess
import sys
from pathlib import Path

import pytest

from consensus.launcher.cluster import Cluster, Program
from kvstore.embed import EmbeddedMember

pytestmark = pytest.mark.slow


def failure_of(program, *words):
    command = [Path(sys.executable).with_name(program), *words]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode != 0
    return " ".join((done.stdout + done.stderr).split())


def test_raftyard_at_a_port_of_kvstore():
    with EmbeddedMember() as member:
        (endpoint,) = member.endpoints
        for command in ("status", "health"):
            text = failure_of("raftyard", command, "--endpoints", endpoint)
            assert f"`kvctl --endpoints {endpoint} endpoint status`" in text


def test_kvctl_at_a_port_of_the_library(tmp_path):
    with Cluster(Program.serve("statemachines:Counter"), tmp_path, size=1) as cluster:
        (endpoint,) = cluster.endpoints
        for words in (["get", "key"], ["endpoint", "status"]):
            text = failure_of("kvctl", "--endpoints", endpoint, *words)
            assert f"`raftyard status --endpoints {endpoint}`" in text
