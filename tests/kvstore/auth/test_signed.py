"""Signed tokens and their options."""

from __future__ import annotations

import base64
import datetime
import sys
from pathlib import Path
from typing import Any

import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from consensus.errors import ConfigError
from kvstore.auth.signed import SignedTokens

NOW_S = 1_700_000_000.0

KEYS: dict[str, Any] = {
    "RS256": rsa.generate_private_key(65537, 2048),
    "PS512": rsa.generate_private_key(65537, 2048),
    "ES256": ec.generate_private_key(ec.SECP256R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate(),
}


def write(directory: Path, method: str) -> dict[str, str]:
    """Write the keys for a method, and return the options."""
    private, public = directory / f"{method}.key", directory / f"{method}.pub"
    encoding = serialization.Encoding.PEM
    private.write_bytes(
        KEYS[method].private_bytes(
            encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
    )
    public.write_bytes(
        KEYS[method]
        .public_key()
        .public_bytes(encoding, serialization.PublicFormat.SubjectPublicKeyInfo)
    )
    return {"sign-method": method, "priv-key": str(private), "pub-key": str(public)}


@pytest.mark.parametrize("method", KEYS)
def test_public_key_verifies_tokens(tmp_path: Path, method: str) -> None:
    now_s = [NOW_S]
    options = write(tmp_path, method)
    signing = SignedTokens(options | {"ttl": "10m"}, lambda: now_s[0])
    verifying = SignedTokens(
        {name: text for name, text in options.items() if name != "priv-key"}, lambda: now_s[0]
    )
    assert (signing.can_sign, verifying.can_sign) == (True, False)
    token = signing.sign("ann", 7)
    claims = jwt.decode(token, options={"verify_signature": False})
    assert claims == {"username": "ann", "revision": 7, "exp": int(NOW_S) + 600}
    for each in (signing, verifying):
        assert each.find(token) == ("ann", 7)
        assert each.find(token[:-4] + "AAAA") is None
        assert each.find("") is None
    now_s[0] += 600
    assert verifying.find(token) is None


def test_shared_secret_and_incomplete_claims(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_bytes(b"x" * 32)
    tokens = SignedTokens({"sign-method": "HS256", "priv-key": str(secret)}, lambda: NOW_S)
    assert tokens.find(tokens.sign("ann", 7)) == ("ann", 7)
    shared = jwt.Key.load(b"x" * 32, "HS256")
    known: dict[str, Any] = {"username": "ann", "revision": 7, "exp": 2**40}
    for wrong in ({"username": "\ud800"}, {"revision": -1}, {"revision": 2**70}, {"exp": None}):
        assert tokens.find(jwt.encode(known | wrong, shared)) is None
    for claims in ({}, {"username": "ann"}):
        assert tokens.find(jwt.encode(claims, shared)) is None
    for other_claims in ({}, {"aud": "x"}, {"iat": 2**40}, {"revision": 7.0}):
        claims = {"username": "ann", "revision": 7} | other_claims
        assert tokens.find(jwt.encode(claims, shared)) == ("ann", 7)
    deep = base64.urlsafe_b64encode(b"[" * 30_000).decode()
    assert tokens.find(f"{deep}.e30.AAAA") is None
    other = jwt.encode(
        {"username": "ann", "revision": 7, "exp": 2**40}, jwt.Key.load(b"x" * 64, "HS512")
    )
    assert tokens.find(other) is None
    unsigned = jwt.encode({"username": "root", "revision": 7, "exp": 2**40}, None, "none")
    assert tokens.find(unsigned) is None


@pytest.mark.parametrize("method", ["RS256", "ES256"])
def test_public_key_may_be_a_certificate(tmp_path: Path, method: str) -> None:
    options, key = write(tmp_path, method), KEYS[method]
    name, now = x509.Name.from_rfc4514_string("CN=tokens"), datetime.datetime(2020, 1, 1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now)
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    Path(options["pub-key"]).write_bytes(pem)
    tokens = SignedTokens(options)
    assert tokens.find(tokens.sign("ann", 7)) == ("ann", 7)


def test_invalid_options(tmp_path: Path) -> None:
    rs, es = write(tmp_path, "RS256"), write(tmp_path, "ES256")
    ps = write(tmp_path, "PS512")
    for options, problem in (
        ({}, "sign-method='' is none of RS256"),
        ({"sign-method": "none"}, "sign-method='none' is none of RS256"),
        ({"sign-method": "RS256"}, "RS256 needs priv-key=FILE or pub-key=FILE"),
        ({"sign-method": "HS256"}, "HS256 needs priv-key=FILE"),
        (rs | {"priv-key": "/nothing"}, "priv-key: cannot read /nothing: No such file"),
        (rs | {"priv-key": "/dev/zero"}, "priv-key: cannot read /dev/zero: it has more than"),
        ({"sign-method": "HS256", "priv-key": rs["pub-key"]}, "priv-key is not a key for HS256"),
        (rs | {"priv-key": rs["pub-key"]}, "priv-key has the other key of the pair"),
        (rs | {"priv-key": es["priv-key"]}, "priv-key is not a key for RS256"),
        (rs | {"pub-key": es["pub-key"]}, "pub-key is not a key for RS256"),
        (rs | {"pub-key": ps["pub-key"]}, "pub-key and priv-key do not belong together"),
        (rs | {"ttl": "soon"}, "ttl=soon: expected a duration"),
        (rs | {"ttl": "0"}, "ttl=0 must be positive"),
    ):
        with pytest.raises(ConfigError, match="--auth-token: jwt: ") as error:
            SignedTokens(options)
        assert problem in str(error.value)


def test_missing_packages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "jwt.api_key", None)
    with pytest.raises(ConfigError, match=r"needs PyJWT 2.16 or later: pip install 'raftyard"):
        SignedTokens({"sign-method": "HS256"})
