"""Authentication, and administration commands."""

from __future__ import annotations

import contextlib
import pickle
import shutil
import socket
import ssl
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from consensus.syncobj import (
    SyncObj,
    SyncObjConf,
    SyncObjException,
    TcpUtility,
    syncobj_admin,
)
from consensus.syncobj.net.credentials import Credentials
from consensus.syncobj.net.network import GREETING, Purpose
from consensus.syncobj.net.password import password_contexts
from consensus.syncobj.node import TCPNode
from consensus.syncobj.transport import TCPTransport
from consensus.syncobj.utility import UtilityException
from tests.certificates import Authority
from tests.consensus.syncobj.nodes import (
    SYNC,
    TIMEOUT_S,
    Items,
    Nodes,
    wait,
)

unpickled: list[None] = []


def record() -> None:
    unpickled.append(None)


class Recorded:
    def __reduce__(self) -> Any:
        return record, ()


def test_other_addresses_than_loopback_need_a_password(nodes: Nodes) -> None:
    """No node ticks or listens here, so none connects to the address."""
    remote = "192.0.2.1:4321"
    with pytest.raises(SyncObjException, match="password"):
        SyncObj(None, [remote], SyncObjConf(autoTick=False, password=""))
    with pytest.raises(SyncObjException, match="password"):
        nodes.start(0, autoTick=False, bindAddress=remote, maxBindRetries=1)
    with pytest.raises(SyncObjException, match="password"):
        nodes.start(None, autoTick=False, dynamicMembershipChange=True).addNodeToCluster(remote)
    with pytest.raises(SyncObjException, match="password"):
        Credentials.of(None, None, None, listens=True).check(TCPNode("0.0.0.0:4321"))
    Credentials.of("secret", None, None, listens=True).check(TCPNode(remote))


def test_nothing_is_unpickled_before_authentication(nodes: Nodes) -> None:
    (node,) = nodes.cluster(1, password="secret")
    command = ["status", Recorded()]
    unpickled.clear()
    for password in (None, "wrong"):
        with pytest.raises(UtilityException, match="password"):
            TcpUtility(password).executeCommand(node.selfNode, command)
    # The server name is visible on the network, and must not be enough.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    data = pickle.dumps(command)
    with (
        socket.create_connection(("127.0.0.1", node.selfNode.port), TIMEOUT_S) as plain,
        context.wrap_socket(plain, server_hostname=password_contexts(b"secret")[2]) as connection,
        contextlib.suppress(ssl.SSLError, ConnectionError),
    ):
        connection.sendall(GREETING + Purpose.UTILITY + len(data).to_bytes(4, "little") + data)
        assert connection.recv(100) == b""
    assert unpickled == []
    assert TcpUtility("secret").executeCommand(node.selfNode, command)["leader"] == node.selfNode
    assert unpickled == [None]


def test_without_a_password_only_the_same_user_is_accepted(nodes, home, tmp_path, monkeypatch):
    (node,) = nodes.cluster(1)
    (key,) = home.iterdir()
    assert key.stat().st_mode & 0o777 == 0o600
    command = ["status", Recorded()]
    unpickled.clear()
    with monkeypatch.context() as patch, pytest.raises(UtilityException, match="same user"):
        patch.setenv("HOME", str(tmp_path))
        TcpUtility().executeCommand(node.selfNode, command)
    assert unpickled == []
    assert TcpUtility().executeCommand(node.selfNode, command)["leader"] == node.selfNode


@pytest.mark.parametrize("problem", ["readable", "empty", "foreign", "no home"])
def test_an_unusable_key_is_refused_and_the_remedy_keeps_the_data(
    nodes, home, tmp_path, monkeypatch, problem
):
    def start(**options):
        return nodes.start(0, 1, journalFile=str(tmp_path / "journal"), **options)

    first = start()
    first.add(1, **SYNC)
    first.destroy_synchronous()
    (key,) = home.iterdir()
    remedy = "Set the same password" if problem == "no home" else "delete it"
    with monkeypatch.context() as patch, pytest.raises(SyncObjException, match=remedy):
        match problem:
            case "readable":
                key.chmod(0o640)
            case "empty":
                key.write_bytes(b"")
            case "foreign":
                patch.setattr("os.geteuid", lambda: key.stat().st_uid + 1)
            case _:
                shutil.rmtree(home)
        start()
    key.unlink(missing_ok=True)
    again = start(password="secret" if problem == "no home" else None)
    again.add(2, **SYNC)
    assert again.items == [1, 2]


@pytest.mark.slow
def test_only_nodes_with_the_password_take_part(
    nodes: Nodes, caplog: pytest.LogCaptureFixture
) -> None:
    stranger = nodes.start(2, 3, password="wrong")
    *_, reader = (nodes.start(number, 3, password="secret") for number in (0, 1, None))
    assert reader.add(1, **SYNC) == 1
    wait(lambda: "same password" in caplog.text)
    assert (stranger.items, stranger._getLeader()) == ([], None)


@pytest.mark.slow
def test_certificates(nodes: Nodes, tmp_path: Path) -> None:
    authority = Authority(tmp_path / "trusted")
    files = authority.sign("node")
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.file)
    client = ssl.create_default_context(cafile=authority.file)
    for context in (server, client):
        context.load_cert_chain(*files)
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # they have no key identifiers
    with pytest.raises(SyncObjException, match=r"tlsServerContext .* CERT_REQUIRED"):
        nodes.cluster(2, tlsServerContext=server, tlsClientContext=client)
    server.verify_mode = ssl.CERT_REQUIRED
    assert nodes.cluster(2)[0].add(1, **SYNC) == 1
    words = ["-conn", nodes.addresses[0], "-status", "-cacert", str(authority.file)]
    for (cert, key), status in ((files, 0), (Authority(tmp_path / "other").sign("node"), 1)):
        assert syncobj_admin.main([*words, "-cert", str(cert), "-key", str(key)]) == status


def test_administration_commands(nodes: Nodes) -> None:
    class Echo(TCPTransport):
        def __init__(self, *args: Any) -> None:
            super().__init__(*args)
            self.setOnUtilityMessageCallback("echo", lambda words, answer: answer(words, None))

    own, unused = nodes.addresses[:2]
    wait(nodes.start(0, kind=partial(Items, transportClass=Echo)).isReady)
    assert TcpUtility().executeCommand(own, ["echo", 1]) == [1]
    assert "unknown command" in TcpUtility().executeCommand(own, [])
    for words, answer in {
        f"{own} -status": f"leader: {own}\n",
        f"{own} -set_version 0": "SUCCESS SET_VERSION 0",
        f"{own} -set_version 1": "wrong version",
        f"{own} -add {unused}": "dynamicMembershipChange is disabled",
        f"{own} -add nowhere": "invalid address to command add",
        f"{own} -remove {own}": f"FAIL REMOVE {own}",
        f"{unused} -status": "connection refused",
    }.items():
        assert answer in syncobj_admin.executeAdminCommand(["-conn", *words.split()])
