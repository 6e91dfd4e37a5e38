"""A password change never makes the empty password valid."""

import base64

import bcrypt

from kvstore.auth.passwords import Passwords
from kvstore.etcdsnapshot.replay import _to_command
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.auth.member import Raw, member_with_users


async def test_a_change_without_a_password_sets_the_hash_or_locks_the_account(tmp_path):
    async def change(token, hashed):
        request = pb.AuthUserChangePasswordRequest(name="ann", hashedPassword=hashed)
        return await raw(
            "Auth/UserChangePassword", request, pb.AuthUserChangePasswordResponse, token
        )

    async def valid_passwords():
        found = []
        for password in ("", "ann's", "second"):
            request = pb.AuthenticateRequest(name="ann", password=password)
            answer = await raw("Auth/Authenticate", request, pb.AuthenticateResponse)
            if not isinstance(answer, str):
                found.append(password)
        return found

    hashed = bcrypt.hashpw(b"second", bcrypt.gensalt(4))
    encoded = base64.b64encode(hashed).decode()
    async with member_with_users(tmp_path) as (_, address), Raw(address) as raw:
        root = await raw.token("root")
        assert "permission denied" in await change(await raw.token("ann"), encoded)
        for invalid in (hashed.decode(), "bm90IGEgaGFzaA==", "ä", "="):
            assert "must be a bcrypt hash" in await change(root, invalid)
        assert await valid_passwords() == ["ann's"]
        await change(root, encoded)
        assert await valid_passwords() == ["second"]
        await change(root, "")
        assert await valid_passwords() == []


async def test_no_password_matches_an_invalid_hash_that_etcd_has_stored():
    passwords = Passwords(4)
    assert not await passwords.match("", b"not a hash", "a", reference_hash=b"not a hash")
    passwords.close()


def test_an_empty_change_in_the_log_of_etcd_locks_the_account():
    change = pb.AuthUserChangePasswordRequest(name="ann").SerializeToString()
    field_1103 = b"\xfa\x44" + bytes([len(change)]) + change
    assert _to_command(field_1103).user_change_password.hashedPassword == ""
