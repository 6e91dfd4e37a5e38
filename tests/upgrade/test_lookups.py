"""Before an activation, commands with lookups have the results of the old release."""

import contextlib
import itertools
import signal

import attrs
import pytest

from consensus import SyncClient, proxy, with_options
from consensus.launcher.cluster import Cluster, Program
from tests.upgrade.hashes import index_and_hash
from tests.upgrade.lookups_program import Store
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, RELEASE_0_7, RELEASE_0_8, ROOT, released
from tests.waiting import wait_until_sync


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("commit", "active"), [(RELEASE_0_7, "7"), (RELEASE_0_8, "8")])
def test_seeded_commands_have_equal_results_errors_and_hashes(commit, active):
    arguments = "-m", "tests.upgrade.lookups_program", "2000", active
    expected = output_of(released(commit), *arguments)
    found = output_of(PRESENT, *arguments)
    for line, expected_line in zip(found.splitlines(), expected.splitlines(), strict=True):
        assert line == expected_line
    for case in "has no field", "Convert the value", "not a cursor", "has no order":
        assert case in found
    assert commit != RELEASE_0_7 or ("not reversible" in found and "method ran" in found)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("commit", [RELEASE_0_7, RELEASE_0_8])
def test_members_have_the_same_rows_and_results_before_and_after_the_activation(tmp_path, commit):
    program = Program.serve("tests.upgrade.lookups_program:Store", ROOT)
    program = attrs.evolve(program, environment={"PYTHONPATH": str(ROOT)})
    cluster = Cluster(program, tmp_path, size=2)
    cluster.members[0].prefix = "sh", "-c", 'cd "$0" && exec "$@"', str(released(commit).tree)
    with cluster, SyncClient(cluster.endpoints) as client:
        store = proxy(client, Store, timeout_s=60)
        for seed in range(100):
            with contextlib.suppress(TypeError, ValueError):
                with_options(store, idempotency_key=str(seed)).step(seed, seed >= 50)
        wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1)
        assert len({member.release for member in client.report(timeout_s=60).members}) == 2
        keys = itertools.count(100)
        assert store.tag(next(keys)) is None

        earlier = cluster.members[0]
        cluster.kill(earlier, signal.SIGTERM)
        earlier.prefix = ()
        cluster.launch(earlier)  # it replays the log of the former rules
        cluster.wait_ready()
        wait_until_sync(lambda: store.tag(next(keys)), 60)
        key = next(keys)
        assert with_options(store, idempotency_key="tag").tag(key) == key - 99
        wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1, 60)
