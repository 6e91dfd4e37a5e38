"""The repairs that the startup errors of an embedded member recommend."""

from contextlib import ExitStack

import pytest

from consensus import ConfigError, ConsensusError
from consensus.launcher.ports import free_addresses
from kvstore.embed import EmbeddedCluster, EmbeddedMember

pytestmark = pytest.mark.slow


def assert_serves(member):
    member.client.put("key", "value")
    assert member.client.get("key").value == b"value"


def test_wrong_settings_are_corrected_one_after_the_other(tmp_path):
    port = {"listen_client_urls": "http://127.0.0.1:0"}
    with pytest.raises(ConfigError, match="use EmbeddedMember"):
        EmbeddedCluster(1, name="a").start()
    with pytest.raises(ConfigError, match="did you mean data_dir"):
        EmbeddedMember(name="a", datadir=tmp_path, **port).start()
    with pytest.raises(ConfigError, match="omit the setting"):
        EmbeddedMember(name="a", data_dir=tmp_path, **port).start()
    with EmbeddedMember(name="a", data_dir=tmp_path) as member:
        with pytest.raises(ConsensusError, match=r"call stop\(\) first"):
            member.start()
        member.stop()
        member.start()
        assert_serves(member)


def test_members_of_one_program_start_without_waiting(tmp_path):
    urls = {name: f"http://{each}" for name, each in zip("ab", free_addresses(2), strict=True)}

    def create(name, **settings):
        return EmbeddedMember(
            name=name,
            data_dir=tmp_path / name,
            listen_peer_urls=urls[name],
            initial_advertise_peer_urls=urls[name],
            initial_cluster=",".join(map("=".join, urls.items())),
            **settings,
        )

    with pytest.raises(TimeoutError, match=r"with start\(wait=False\)"):
        create("a", start_timeout_s=0.5).start()
    members = [create(name) for name in urls]
    with ExitStack() as cleanup:
        for member in members:
            member.start(wait=False)
            cleanup.callback(member.stop)
        for member in members:
            member.wait_ready()
            assert_serves(member)
