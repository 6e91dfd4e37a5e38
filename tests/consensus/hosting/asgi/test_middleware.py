"""The middleware inside the test's process, and the protection of its client port."""

import ssl
import warnings

import pytest
from fastapi import FastAPI

from consensus import AsgiMiddleware, ConfigError, Halted, ReadFailed, Replica, SyncClient, proxy
from consensus.launcher.ports import free_ports
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from tests.certificates import Authority
from tests.consensus.hosting.asgi.machines import Seats

with warnings.catch_warnings(action="ignore"):  # it would prefer another HTTP library
    from fastapi.testclient import TestClient

SECRET = "a secret of these tests"


def embed(directory, **options):
    """Return a web client, which runs the lifespan, the proxy, and the member's client address."""
    peer, port = free_ports(2)
    replica = Replica(f"127.0.0.1:{peer}", directory=directory / "data", **options)
    seats = replica.replicate(Seats())
    app = AsgiMiddleware(FastAPI(), replica, client_port=port)
    return TestClient(app), seats, f"127.0.0.1:{port}"


@pytest.mark.slow_variants
@pytest.mark.parametrize("protection", ["loopback", "secret", "certificates"])
def test_the_client_port_admits_whom_the_peer_port_admits(tmp_path, protection):
    options = credentials = {"secret": SECRET} if protection == "secret" else {}
    if protection == "certificates":
        authority = Authority(tmp_path / "tls")
        cert, key = authority.sign("member")
        files = TlsFiles(cert=cert, key=key, trusted_ca=authority.file)
        options = {"tls_server": server_context(files), "tls_client": client_context(files)}
        credentials = {"cert": cert, "key": key, "cacert": authority.file}
    web, seats, endpoint = embed(tmp_path, **options)
    with web, SyncClient(endpoint, **credentials) as client:
        seats.take("1")
        assert proxy(client, Seats).all() == ["1"]
        if credentials:
            trust = {"cacert": credentials["cacert"]} if "cacert" in credentials else {}
            with SyncClient(endpoint, **trust) as stranger, pytest.raises(ReadFailed):
                stranger.report()


def test_a_client_port_for_anyone_prevents_the_startup(tmp_path):
    web, _, _ = embed(tmp_path, secret=SECRET, client_tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    with pytest.raises(ConfigError, match="anyone could use the client port"), web:
        pass
    assert not (tmp_path / "data").exists()


def test_a_halt_does_not_end_a_process_that_only_tests_the_application(tmp_path):
    web, seats, _ = embed(tmp_path)
    assert web.get("/health/live").status_code == 503
    with web:
        assert web.get("/health/live").status_code == 200
        with pytest.raises(Exception, match=r"halted|failed|stopped"):
            seats.take("halt")
        assert web.get("/health/live").status_code == 503


def test_without_a_replica_only_the_statuses_remain():
    app = FastAPI()
    app.add_middleware(AsgiMiddleware)

    @app.get("/")
    def fail():
        raise Halted("private")

    with TestClient(app) as web:
        assert web.get("/").status_code == 503
        assert web.get("/health/live").status_code == 404


@pytest.mark.parametrize("port", ["8001", 0, 70_000])
def test_a_wrong_port_is_rejected(port):
    with pytest.raises(ConfigError, match="client_port="):
        AsgiMiddleware(FastAPI(), client_port=port)
