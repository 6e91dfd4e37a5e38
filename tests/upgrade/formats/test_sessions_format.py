"""Crashed directories and a backup of a ``SessionMachine`` are converted with all their state.

``tests/upgrade/sessions_program.py`` has written the sample. Its logs repeat commands, so a reader
that ignored the sessions would find some amounts twice.
"""

import subprocess
from pathlib import Path

import pytest

from consensus import ConfigError, MachineSet, Node, Replay, Replica, StorageError
from consensus.engines.native import NativeEngine
from statemachines import Counter, Locks
from statemachines.legacy import remove_sessions
from tests.interop import free_ports
from tests.upgrade import sessions_program
from tests.upgrade.sessions_program import Notes, Tally

SAMPLE = Path(__file__).parents[1] / "stored" / "sessions-1.tar.xz"
ADVICE = r"no sessions any more.*statemachines\.legacy\.remove_sessions"


@pytest.fixture
def stored(tmp_path):
    (tmp_path / "stored").mkdir()
    subprocess.run(["tar", "xf", SAMPLE], cwd=tmp_path / "stored", check=True)
    return tmp_path / "stored"


def members():
    return {"a": f"127.0.0.1:{free_ports(1)[0]}"}


def all_machines():
    return MachineSet(tally=Tally(), locks=Locks(), n=Counter(), notes=Notes())


def files_of(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.drill("refusal: has no sessions any more")
@pytest.mark.slow_variants
@pytest.mark.parametrize("engine", sessions_program.ENGINES)
async def test_a_crashed_member_is_converted_and_restored(stored, tmp_path, engine):
    source, backup = stored / engine, tmp_path / "backup"
    before = files_of(source)
    with pytest.raises(StorageError, match=ADVICE):
        async with Node(Tally(), sessions_program.ENGINES[engine]("a", members(), source)):
            pass
    remove_sessions(Tally(), source, backup)
    assert files_of(source) == before
    for amounts in [1, 2, 3], [1, 2, 3, 4]:
        replica = Replica("a", members(), tmp_path / "a", restore=backup)
        tally = replica.replicate(Tally())
        async with replica:
            assert await tally.read.aio() == amounts
            assert await tally.add.aio(4) == len(amounts) + 1
            assert (await replica.health.aio()).ready


@pytest.mark.slow_variants
@pytest.mark.parametrize(("source", "amounts"), [("set", [1, 2, 3]), ("set.backup", [1, 2])])
def test_a_set_keeps_all_its_machines(stored, tmp_path, source, amounts):
    remove_sessions(all_machines(), stored / source, tmp_path / "backup")
    replica = Replica("a", members(), tmp_path / "a", restore=tmp_path / "backup")
    proxies = {k: replica.replicate(each, k) for k, each in all_machines().machines.items()}
    with replica:
        assert proxies["tally"].read() == amounts
        assert proxies["n"].read() == 7
        assert proxies["notes"].read() == ["kept"]
        assert proxies["locks"].holder("l")["owner"] == "ada"
        assert proxies["tally"].add(4) == len(amounts) + 1


def test_a_set_inside_sessions_is_converted(stored, tmp_path):
    remove_sessions(MachineSet(tally=Tally(), n=Counter()), stored / "around-set", tmp_path / "b")
    with Replay(MachineSet(tally=(tally := Tally()), n=Counter()), backup=tmp_path / "b"):
        assert tally.amounts == [1, 2, 3]


def test_a_directory_of_the_first_release_has_no_record(stored, tmp_path):
    (stored / "native" / "machine.json").unlink()
    remove_sessions(Tally(), stored / "native", tmp_path / "b")
    with Replay(Tally(), backup=tmp_path / "b") as replay:
        assert replay.machine.amounts == [1, 2, 3]


def test_a_renamed_class_must_be_declared(stored, tmp_path):
    class Sum(Tally, renamed_from="Tally"):
        pass

    with pytest.raises(ConfigError, match=r'not a Counter.*renamed_from="Tally"'):
        remove_sessions(Counter(), stored / "native", tmp_path / "b")
    remove_sessions(Sum(), stored / "native", tmp_path / "b")
    with Replay(Sum(), backup=tmp_path / "b") as replay:
        assert replay.machine.amounts == [1, 2, 3]


@pytest.mark.parametrize("source", ["native", "set", "set.backup"])
def test_no_declaration_opens_the_data_without_the_conversion(stored, tmp_path, source):
    class Renamed(Tally, renamed_from="SessionMachine(Tally)"):
        pass

    if source.endswith(".backup"):
        replica = Replica("a", members(), tmp_path / "a", restore=stored / source)
    else:
        replica = Replica("a", members(), stored / source)
    replica.replicate(Renamed(), "tally")
    with pytest.raises(StorageError, match=ADVICE):
        replica.start()


async def test_a_source_that_cannot_be_converted_is_explained(stored, tmp_path):
    with pytest.raises(ConfigError, match=r"Pass MachineSet\(tally=\.\.\., locks="):
        remove_sessions(Tally(), stored / "set", tmp_path / "b")
    with pytest.raises(StorageError, match=r"SessionMachine\(Locks\)"):
        remove_sessions(MachineSet(tally=Tally()), stored / "set", tmp_path / "b")
    async with Node(Tally(), NativeEngine("a", members(), tmp_path / "a")) as node:
        await node.propose(Tally.encode("add", amount=1), 30)
        with pytest.raises(ConfigError, match="Stop all members"):
            remove_sessions(Tally(), tmp_path / "a", tmp_path / "b")
    with pytest.raises(ConfigError, match="needs no conversion"):
        remove_sessions(Tally(), tmp_path / "a", tmp_path / "b")
    (tmp_path / "a" / "machine.json").unlink()
    with pytest.raises(ConfigError, match="needs no conversion"):
        remove_sessions(Tally(), tmp_path / "a", tmp_path / "b")
    assert not (tmp_path / "b").exists()
