"""A stored replica opens: machine set 1 and tagged values 1, in a snapshot and in the log.

The sample has 25 calls each of ``Shop.place(ORDER)`` and ``Counter.add(2)``.
"""

import subprocess
from pathlib import Path

from consensus import Replica
from statemachines import Counter
from tests.consensus.shop import ORDER, Shop
from tests.interop import free_ports


def test_a_stored_replica_opens_completely(tmp_path):
    subprocess.run(
        ["tar", "xf", Path(__file__).parents[1] / "replica-1.tar.gz"], cwd=tmp_path, check=True
    )
    assert list(tmp_path.rglob("*.snap"))
    replica = Replica("a", {"a": f"127.0.0.1:{free_ports(1)[0]}"}, tmp_path / "a.raftyard")
    shop, counter = replica.replicate(Shop()), replica.replicate(Counter())
    with replica:
        assert shop.contents() == (dict.fromkeys(range(1, 26), ORDER), {"tea", "cup"})
        assert counter.add(1) == 51
