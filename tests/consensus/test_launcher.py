import socket
import sys

import pytest

from consensus.launcher import ports
from consensus.launcher.cluster import Cluster, Program


def test_a_free_port_is_not_found_again_but_a_server_can_use_it(monkeypatch):
    (port,) = ports.free_ports(1)
    monkeypatch.setattr(ports, "PORTS", [port])
    with pytest.raises(OSError, match="no free port"):
        ports.free_ports(1)
    socket.create_server((ports.HOST, port)).close()


def test_a_member_that_ends_is_reported_with_its_log(tmp_path):
    cluster = Cluster(Program("broken", (sys.executable, "-c", "exit('no disk')")), tmp_path)
    with pytest.raises(RuntimeError, match=r"broken0 ended.*\nno disk"):
        cluster.start()
    assert not any(member.running for member in cluster.members)
