"""A data directory names the engine of a plugin, so that the native engine refuses it."""

import shutil
from pathlib import Path

import pytest

from consensus import Replica, StorageError
from consensus.launcher.ports import free_addresses
from examples.extending.shared_log import SharedLogEngine
from kvstore.embed import EmbeddedMember
from kvstore.server.bootstrap import stored_token
from statemachines import Counter

STORED = Path(__file__).parents[1] / "stored"


def count(directory, **settings):
    """Start a member, add one, save a backup beside the directory, and return the count."""
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory, **settings)
    counter = replica.replicate(Counter())
    with replica:
        value = counter.add(1)
        replica.backup(directory.with_suffix(".backup"))
    return value


def test_kvstore_reads_the_name_and_the_token(tmp_path):
    engine = tmp_path / "member" / "engine"
    engine.mkdir(parents=True)
    shutil.copy(STORED / "plugin-engine-1.json", engine / "identity.json")
    assert stored_token(tmp_path) == "token"
    with pytest.raises(StorageError, match="written by --engine plugin:Engine"):
        EmbeddedMember(data_dir=tmp_path).start()


def test_the_library_reads_the_name(tmp_path):
    shutil.copy(STORED / "plugin-host-1.json", tmp_path / "host.json")
    with pytest.raises(StorageError, match="written by the SharedLogEngine engine"):
        count(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("engine", [SharedLogEngine, "pysyncobj"])
def test_the_refusal_leads_to_a_backup_that_the_native_engine_restores(engine, tmp_path):
    assert count(tmp_path / "old", engine=engine) == 1
    with pytest.raises(StorageError, match="raftyard backup save"):
        count(tmp_path / "old")
    assert count(tmp_path / "new", restore=tmp_path / "old.backup") == 2
