"""The ways to protect a client port."""

import ssl

from consensus.runtime.security.credentials import context_of_client
from tests.certificates import Authority

SECRET = "4b1d0c6e9a7f4e3d8c2b5a6f7e8d9c0b"


def protection(kind, directory):
    """Return the options of a member, and the TLS context of its administrator."""
    if kind == "secret":
        return {"secret": SECRET}, context_of_client(SECRET)
    if kind == "none":
        return {}, None
    authority = Authority(directory)
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.file)
    server.load_cert_chain(*authority.sign("member"))
    client = ssl.create_default_context(cafile=authority.file)
    if kind == "certificate":
        server.verify_mode = ssl.CERT_REQUIRED
        client.load_cert_chain(*authority.sign("client"))
    return {"client_tls": server}, client
