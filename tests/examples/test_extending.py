"""An engine and a store of a third party work with documented names only."""

import contextlib
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from consensus import (
    CommandFailed,
    ConfigError,
    MemberSettings,
    Node,
    Refused,
    Replica,
    SyncClient,
    command,
    proxy,
)
from consensus.engines.native import NativeEngine
from consensus.launcher.ports import free_addresses
from consensus.testing import EngineContract, EngineGroup, StateMachineContract
from examples.extending.lmdb_machine import Directory, LmdbMachine
from examples.extending.shared_log import SharedLogEngine
from statemachines import Counter
from tests.consensus.hosting.hosts import raftyard
from tests.examples.documented_names import undocumented
from tests.waiting import wait_until

ROOT = Path(__file__).resolve().parents[2]


@pytest.mark.parametrize("name", ["shared_log.py", "lmdb_machine.py"])
def test_an_example_uses_only_documented_names(name):
    assert undocumented((ROOT / "examples/extending" / name).read_text()) == []


def test_the_check_finds_internal_names():
    source = "from consensus.member.node import Node\nfrom consensus import runtime\nnode._applier"
    assert undocumented(source) == ["Node", "runtime", "_applier"]


class SharedLog(EngineGroup):
    names = ("a", "b", "c")

    def __init__(self, directory):
        self.directory = directory

    def engine(self, name):
        members = dict.fromkeys(self.names, "")
        return SharedLogEngine(
            MemberSettings(name=name, members=members, directory=self.directory / name)
        )


@pytest.mark.slow
class TestSharedLogEngine(EngineContract):
    def make_group(self, directory):
        return SharedLog(directory / "group")


@pytest.mark.slow
class TestDirectory(StateMachineContract):
    def make_machine(self, directory):
        return Directory()

    def commands(self):
        calls = [(["a"], "1"), (["b", "a"], "2"), (["b", "c"], "3" * 300_000), (["d"], "4")]
        return [Directory.encode("register", names=names, address=at) for names, at in calls]

    def queries(self):
        return [Directory.encode("find", name=name) for name in "abcd"]


@pytest.mark.slow
def test_a_replica_with_that_engine_has_a_client_port_backups_and_metrics(tmp_path):
    members, (port,) = {"a": "a.invalid:1", "b": "b.invalid:1"}, free_addresses(1)
    a = Replica("a", members, tmp_path / "a", engine=SharedLogEngine)
    b = Replica("b", members, tmp_path / "b", engine=SharedLogEngine, client_address=port)
    counter, _ = a.replicate(Counter()), b.replicate(Counter())
    with a, b, SyncClient(port) as client:
        assert (counter.add(2), proxy(client, Counter, timeout_s=30).add(3)) == (2, 5)
        assert client.backup(tmp_path / "backup").members == members
        assert 'command="add",machine="Counter"} 2.0' in b.metrics()
    (address,) = free_addresses(1)
    restored = Replica(address, directory=tmp_path / "native", restore=tmp_path / "backup")
    counter = restored.replicate(Counter())
    with restored:
        assert counter.read() == 5


@pytest.mark.slow
def test_serve_runs_both_examples_together_through_a_kill(tmp_path):
    (port,) = free_addresses(1)
    serve = [sys.executable, "-m", "consensus.cli", "serve", f"--data-dir={tmp_path / 'a'}"]
    serve += ["examples.extending.lmdb_machine:Directory", f"--listen-client-urls=http://{port}"]
    serve += ["--engine=examples.extending.shared_log:SharedLogEngine"]
    for count, name in enumerate(["web", "mail"], 1):
        with subprocess.Popen(serve, cwd=ROOT) as process, SyncClient(port) as client:
            try:
                assert proxy(client, Directory, timeout_s=60).register([name], "x") == count
                assert client.backup(tmp_path / "backup").index >= count
                assert "raftyard_up 1.0" in httpx.get(f"http://{port}/metrics", timeout=30).text
            finally:
                process.kill()


@pytest.mark.slow
def test_a_machine_on_lmdb_undoes_refused_commands_and_is_rebuilt(replica_group):
    group = replica_group(Directory)
    directory = group.proxy(Directory)
    assert directory.register(["web"], "10.0.0.1") == 1
    with pytest.raises(Refused, match="web is taken"):
        directory.register(["mail", "web"], "10.0.0.2")
    with pytest.raises(CommandFailed, match="BadValsizeError"):
        directory.register(["mail", "x" * 5000], "10.0.0.2")
    group.restart(crash=True)
    group.replicas["b"].rebuild()
    rebuilt = group.proxy(Directory, member="b")
    assert (rebuilt.find("web"), rebuilt.find("mail")) == ("10.0.0.1", None)


class Lenient(Directory):
    @command
    def register_groups(self, groups):
        for names in groups:
            with contextlib.suppress(Refused):
                self.register(names, "x")


def test_a_machine_on_lmdb_undoes_an_inner_command(replica_group):
    directory = replica_group(Lenient, size=1).proxy(Lenient)
    directory.register_groups([["web"], ["mail", "web"], ["news"]])
    assert [*map(directory.find, ["web", "mail", "news"])] == ["x", None, "x"]


def test_without_savepoints_a_caught_exception_fails_the_whole_command(replica_group, monkeypatch):
    monkeypatch.delattr(LmdbMachine, "savepoint_scope")

    class WithoutSavepoints(Lenient):
        pass

    directory = replica_group(WithoutSavepoints, size=1).proxy(WithoutSavepoints)
    with pytest.raises(CommandFailed, match=r"Implement WithoutSavepoints\.savepoint_scope"):
        directory.register_groups([["web"], ["mail", "web"]])
    assert directory.find("web") is None


def test_the_engine_of_a_factory_is_used_as_it_is(tmp_path):
    def create(settings):
        return NativeEngine(settings.name, settings.members, tmp_path / settings.options["place"])

    replica = Replica(*free_addresses(1), directory=tmp_path / "unused", engine=create, place="own")
    counter = replica.replicate(Counter())
    with replica:
        assert counter.add(1) == 1
    assert [path.name for path in tmp_path.iterdir()] == ["own"]


def test_a_factory_must_return_an_engine():
    with pytest.raises(ConfigError, match="None, which is not an Engine"):
        Replica("127.0.0.1:1", engine=lambda settings: None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("engine", "message"),
    [
        ("raft", "'raft' is not native, pysyncobj, local or module:name"),
        ("examples.extending.shared_log:Shared", "it has the engines SharedLogEngine"),
        ("consensus.engines.native:NativeEngine", "must create an engine from MemberSettings"),
    ],
)
def test_serve_names_a_wrong_engine(engine, message, tmp_path):
    done = raftyard("serve", "statemachines:Counter", "--engine", engine, "--data-dir", tmp_path)
    assert (done.returncode, done.stderr.count("\n")) == (1, 1)
    assert message in done.stderr


@pytest.mark.slow
async def test_the_engine_delivers_commands_while_an_answer_waits_for_one(tmp_path):
    async def answer(request):
        await node.propose(Counter.encode("add", amount=1), timeout_s=30)
        return request

    engine = SharedLog(tmp_path).engine("a")
    async with Node(Counter(), engine, answer=answer) as node:
        await wait_until(lambda: engine.status().leader == "a", 30)
        assert await engine.ask_leader(b"question", 30) == b"question"
