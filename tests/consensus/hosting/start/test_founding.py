"""Nothing but a deliberate first startup begins with an empty state."""

import pytest

from consensus import ConfigError, Replica
from consensus.engines.native.policy import MemberPolicy
from tests.consensus.hosting.hosts import SECRET, TIMING, Hosts, addresses, raftyard
from tests.consensus.served import Notes
from tests.waiting import wait_until_sync

REFUSAL = "needs a named data directory"
REAL = "a.invalid:7001"


@pytest.mark.slow
def test_a_group_that_has_had_a_leader_needs_only_a_majority(tmp_path):
    hosts, members = Hosts(tmp_path), addresses("abc")
    try:
        hosts.start_all(members).add("old")
        hosts.stop()
        hosts.start("b", members)
        assert hosts.start("a", members).all() == ["old"]
    finally:
        hosts.stop()


@pytest.mark.slow
@pytest.mark.parametrize("is_restored", [False, True])
def test_a_founder_may_be_lost_once_one_other_has_met_it(tmp_path, monkeypatch, is_restored):
    hosts, members, options = Hosts(tmp_path), addresses("abc"), {}
    try:
        if is_restored:
            hosts.start("old", addresses(["old"])).add("old")
            hosts["old"].backup(options.setdefault("restore", tmp_path / "backup"))
        with monkeypatch.context() as patch:
            patch.setattr(MemberPolicy, "may_send", lambda *_: False)  # no election yet
            for name in "ac":
                hosts.start(name, members, **options)
            wait_until_sync(lambda: "waits for b" in " ".join(hosts["a"].health().problems))
            hosts.stop()
        hosts.start("a", members, **options)
        assert hosts.start("b", members, **options).add("new") == 1 + is_restored
    finally:
        hosts.stop()


@pytest.mark.parametrize(
    "arguments",
    [
        {"members": {"a": REAL}},
        {"members": {"a": "127.0.0.1:7001", "b": REAL}},
        {"members": {"a": "127.0.0.1:7001"}, "listen": "0.0.0.0:7001"},
        {"members": {"a": "127.0.0.1:7001"}, "client_address": "0.0.0.0:8001"},
    ],
)
def test_the_default_directory_is_not_created_beyond_loopback(tmp_path, monkeypatch, arguments):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ConfigError, match=REFUSAL):
        Replica("a", secret=SECRET, **arguments)
    assert not [*tmp_path.iterdir()]


@pytest.mark.slow
def test_serve_refuses_before_an_on_disk_machine_creates_the_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTYARD_SECRET", SECRET)
    done = raftyard(
        "serve", "statemachines:Database", "--initial-cluster", f"default=http://{REAL}"
    )
    assert done.returncode == 1 and REFUSAL in done.stderr
    assert not [*tmp_path.iterdir()]


@pytest.mark.drill("refusal: needs a named data directory")
def test_a_member_in_another_working_directory_is_pointed_to_its_data(tmp_path, monkeypatch):
    options = {"listen": addresses("a")["a"], "secret": SECRET, **TIMING}

    def add(working_directory, directory=None):
        (tmp_path / working_directory).mkdir(exist_ok=True)
        monkeypatch.chdir(tmp_path / working_directory)
        replica = Replica("a", {"a": REAL}, directory, **options)
        notes = replica.replicate(Notes())
        with replica:
            return notes.add("note")

    data = tmp_path / "first" / "a.raftyard"
    assert add("first", data) == 1
    assert add("first") == 2  # an existing default directory is used
    with pytest.raises(ConfigError, match="name the directory that has its data"):
        add("second")
    assert add("second", data) == 3
