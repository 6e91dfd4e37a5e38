"""Members are added, replaced and removed from Python."""

import contextlib

import pytest

from consensus import AddressTaken, MemberExists, MemberWasRemoved, Replica, UnknownMember
from tests.consensus.shop import ORDER, Shop
from tests.interop import free_ports


def test_a_group_grows_replaces_a_lost_member_and_shrinks(tmp_path):
    first, second, third = (f"127.0.0.1:{port}" for port in free_ports(3))
    with contextlib.ExitStack() as running:

        def start(name, members):
            replica = Replica(name, members, tmp_path / name, join=name != "a", snapshot_entries=2)
            shop = replica.replicate(Shop())
            running.enter_context(replica).wait_ready()
            return replica, shop

        a, shop = start("a", {"a": first})
        for _ in range(10):
            shop.place(ORDER)
        b, _ = start("b", a.add_member("b", second))
        c, _ = start("c", b.add_member("c", third, learner=True))
        a.promote_member("c")
        with pytest.raises(AddressTaken, match="address="):
            b.add_member("d", third)
        with pytest.raises(UnknownMember, match=r"members\(\)"):
            b.remove_member("z")

        c.stop()
        with pytest.raises(MemberExists, match="name='c'"):
            a.replace_member("c", "c", third)
        d, shop = start("d", b.replace_member("c", "d", third))
        assert shop.contents()[0] == dict.fromkeys(range(1, 11), ORDER)

        with pytest.raises(MemberWasRemoved):
            a.replace_member("d", "c", third)
        a.remove_member("a")
        d.wait_ready()
        assert shop.place(ORDER) == 11
        assert d.members() == {"b": second, "d": third}
