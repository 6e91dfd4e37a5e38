"""Commands that etcdctl 3.4 does not have, next to etcdctl 3.7."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator

import pytest

from tests.interop import require_etcd
from tests.kvstore.cli.kvctl.running import clean_environment, kvctl, last_error
from tests.kvstore.etcdsnapshot.servers import KVSTORE, Connection, new_cluster

pytestmark = [pytest.mark.slow, pytest.mark.interop]


@pytest.fixture(scope="module")
def variables(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """The environment for a member with keys for several chunks."""
    with new_cluster(KVSTORE, tmp_path_factory.mktemp("member")) as cluster:
        with Connection(cluster.endpoints[0]) as connection:
            for batch in range(12):
                keys = (b"k/%d/%d" % (batch, number) for number in range(100))
                puts = [{"request_put": {"key": key, "value": key[::-1]}} for key in keys]
                connection.call("KV/Txn", success=puts)
        yield {"ETCDCTL_ENDPOINTS": cluster.endpoints[0]}


@pytest.mark.parametrize(
    "script",
    [
        "get k --prefix --stream; get k --prefix --stream=true --limit 700 -w json",
        "get k --prefix --stream --keys-only --rev 3; get none --stream; get k --stream --rev 99",
        "downgrade validate 3.6; downgrade validate 3.6 -w json; downgrade validate 3.6 -w table",
        "downgrade enable; downgrade enable 3.6 3.5; downgrade enable 3.5; downgrade enable x",
        "downgrade enable 3.6; downgrade enable 3.6; downgrade cancel; downgrade cancel",
    ],
)
def test_same_output(variables: dict[str, str], script: str) -> None:
    program, environment = require_etcd("etcdctl"), clean_environment(variables)
    commands = [line.split() for line in script.split(";")]
    theirs = [
        subprocess.run([program, *words], env=environment, capture_output=True, timeout=60)
        for words in commands
    ]
    for words, expected in zip(commands, theirs, strict=True):
        output = kvctl(words, variables)
        assert (output.status, output.stdout) == (expected.returncode, expected.stdout), words
        assert last_error(output.stderr) == last_error(expected.stderr), words


def test_a_stream_cannot_be_sorted(variables: dict[str, str]) -> None:
    output = kvctl(["get", "k", "--prefix", "--stream", "--order=DESCEND"], variables)
    assert output.status == 1 and b"does not support custom sort orders" in output.stderr
