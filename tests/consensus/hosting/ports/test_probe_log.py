"""Scanners and misconfigured probes must not fill a member's log."""

import socket
import ssl

import pytest

from consensus import Replica
from consensus.launcher.ports import free_addresses
from consensus.runtime.net.addresses import split_address
from statemachines import Counter


def test_tls_probes_of_the_metrics_port_log_one_line_with_their_source(tmp_path, caplog):
    peer, metrics = free_addresses(2)
    replica = Replica(peer, directory=tmp_path, metrics_address=metrics)
    replica.replicate(Counter())
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with replica:
        caplog.clear()
        for _ in range(5):
            with (
                socket.create_connection(split_address(metrics), 30) as connected,
                pytest.raises(ssl.SSLError),
            ):
                tls.wrap_socket(connected, server_hostname="localhost")
    (line,) = [message for message in caplog.messages if "HTTP request" in message]
    assert "127.0.0.1" in line
    assert str(split_address(metrics)[1]) in line
