"""The measurement of the keys' memory runs, and a restart keeps no second copy of them."""

import gc
import subprocess
import sys
import weakref

import pytest

from consensus import Replica, with_options
from consensus.launcher.ports import free_addresses
from consensus.services.deduplication.records import CallRecords
from statemachines import Counter, Database


@pytest.mark.slow
def test_every_phase_has_a_figure():
    options = "--markdown", "--calls=400", "--machines=sqlite"
    command = [sys.executable, "-m", "benchmarks.library.keys", *options]
    row = subprocess.check_output(command, text=True, timeout=290).strip().splitlines()[-1]
    assert [0 <= int(each) < 128 for each in row.split("|")[2:-1]] == [True] * 3


def test_the_startup_check_frees_its_records_without_a_garbage_collection(tmp_path, monkeypatch):
    loaded, load = [], CallRecords.load_steps

    def load_steps(records, chunks):
        assert not any(each() for each in loaded)
        loaded.append(weakref.ref(records))
        return load(records, chunks)

    monkeypatch.setattr(CallRecords, "load_steps", load_steps)
    (address,) = free_addresses(1)
    gc.disable()
    try:
        for _ in range(2):
            replica = Replica(address, directory=tmp_path)
            counter, _ = replica.replicate(Counter()), replica.replicate(Database())
            with replica:
                assert with_options(counter, idempotency_key="key").add(1) == 1
                replica.save_snapshot()
    finally:
        gc.enable()
    assert len(loaded) == 2
