"""Release 0.8 alters objects in an undo, and cannot index a row class with a non-ASCII name."""

import signal

import attrs
import pytest

from consensus import Refused, SyncClient, proxy
from consensus.launcher.cluster import Cluster, Program
from tests.upgrade.hashes import index_and_hash
from tests.upgrade.objects_program import Gerät, Inventar, Shop
from tests.upgrade.releases import RELEASE_0_8, ROOT, released
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def cluster_with_old_member(machine, directory, size):
    program = Program.serve(f"{machine.__module__}:{machine.__name__}", ROOT)
    program = attrs.evolve(program, environment={"PYTHONPATH": str(ROOT)})
    cluster = Cluster(program, directory, size=size)
    cluster.members[0].prefix = "sh", "-c", 'cd "$0" && exec "$@"', str(released(RELEASE_0_8).tree)
    return cluster


def upgrade(cluster, stop_signal):
    member = cluster.members[0]
    cluster.kill(member, stop_signal)
    member.prefix = ()
    cluster.launch(member)
    cluster.wait_ready()


@pytest.mark.parametrize("stop_signal", [signal.SIGTERM, signal.SIGKILL], ids=["snapshot", "log"])
def test_a_directory_with_a_non_ascii_row_class_opens_completely(tmp_path, stop_signal):
    rows = {number: Gerät(["Küche", "Dach"][number % 2], number % 3) for number in range(12)}
    cluster = cluster_with_old_member(Inventar, tmp_path, 1)
    with cluster, SyncClient(cluster.endpoints) as client:
        inventar = proxy(client, Inventar, timeout_s=60)
        for number, row in rows.items():
            inventar.füge_hinzu(number, row)
        assert [each.release for each in client.report(timeout_s=60).members] == ["0.8.0"]
        upgrade(cluster, stop_signal)
        assert inventar.finde({}) == rows
        assert list(inventar.finde({"raum": "Küche"})) == [0, 2, 4, 6, 8, 10]
        assert list(inventar.finde({"größe": 1})) == [1, 4, 7, 10]


def test_members_undo_alike_before_and_after_the_activation(tmp_path):
    cluster = cluster_with_old_member(Shop, tmp_path, 2)
    with cluster, SyncClient(cluster.endpoints) as client:
        shop = proxy(client, Shop, timeout_s=60)

        def messages_after_undo():
            with pytest.raises(Refused):
                shop.refuse()
            wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1, 60)
            return shop.messages()

        shop.note()
        assert messages_after_undo() == ["tea is sold out is sold out"]
        upgrade(cluster, signal.SIGKILL)  # so that the member replays the old undo
        wait_until_sync(lambda: shop.note() >= (0, 9), 60)
        first, *others = messages_after_undo()
        assert (first, {*others}) == ("tea is sold out is sold out", {"tea is sold out"})
