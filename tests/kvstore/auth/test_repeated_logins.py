"""A member remembers correct passwords only while its users stay the same."""

import bcrypt
import pytest

from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.auth.member import Raw, as_user, member_with_users


@pytest.mark.parametrize("change", ["password", "deletion"])
async def test_a_change_of_one_user_forgets_all_passwords(tmp_path, monkeypatch, change):
    async def logs_in(name):
        request = pb.AuthenticateRequest(name=name, password=f"{name}'s")
        answer = await raw("Auth/Authenticate", request, pb.AuthenticateResponse)
        return not isinstance(answer, str)

    checkpw, compared = bcrypt.checkpw, []
    monkeypatch.setattr(bcrypt, "checkpw", lambda *both: compared.append(1) or checkpw(*both))
    async with member_with_users(tmp_path) as (_, address), Raw(address) as raw:
        assert all([await logs_in(name) for name in ["ann", "root"] * 3])
        async with as_user(address, "root") as root:
            if change == "password":
                await root.user_change_password("ann", "another")
            else:
                await root.user_delete("ann")
        assert len(compared) == 2
        assert await logs_in("root") and not await logs_in("ann")
        assert len(compared) == 4
