"""No port accepts a context that would never ask for the certificate that it requires."""

import ssl

import pytest
import truststore

from consensus import Replica
from consensus.engines.native import NativeEngine
from consensus.errors import ConfigError
from consensus.syncobj import SyncObj, SyncObjConf, SyncObjException

ADDRESS = "127.0.0.1:1"


@pytest.mark.parametrize("kind", [ssl.SSLContext, truststore.SSLContext])
def test_post_handshake_auth_is_rejected_before_anything_is_written(kind, tmp_path):
    server, client = kind(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server.verify_mode, server.post_handshake_auth = ssl.CERT_REQUIRED, True
    peers, data = {"tls_server": server, "tls_client": client}, tmp_path / "data"
    conf = SyncObjConf(tlsServerContext=server, tlsClientContext=client, journalFile=data)
    for create in (
        lambda: Replica(ADDRESS, directory=data, client_address=ADDRESS, client_tls=server),
        lambda: Replica(ADDRESS, directory=data, **peers),
        lambda: NativeEngine("a", {"a": ADDRESS}, data, **peers),
        lambda: SyncObj(ADDRESS, [], conf),
    ):
        with pytest.raises((ConfigError, SyncObjException), match="post_handshake_auth=False"):
            create()
    assert not list(tmp_path.iterdir())
