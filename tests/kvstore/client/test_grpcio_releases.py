"""The client across a fork, with the oldest and newest grpcio that a forking program may use."""

import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

import pytest
from packaging.version import Version

from tests.interop import unavailable
from tests.kvstore.client.forks import run
from tests.kvstore.processes import cluster
from tests.requirements import ROOT, declared, pinned

pytestmark = [pytest.mark.slow, pytest.mark.new_interpreter, pytest.mark.timeout(400)]

KEPT = ROOT / ".setup" / "grpcio" / sysconfig.get_config_var("SOABI")
"""Where installed releases stay for the next run."""

ALLOWED = declared()["grpcio"]
OLDEST = "1.80.0"
"""``setup.cfg`` allows earlier releases, but the manual says that their children can hang."""
NEWEST = str(pinned()["grpcio"].specifier).removeprefix("==")
WITH_CYCLES = "1.83.0"
"""Each call of this release is in a reference cycle, and so outlives its channel."""

FORKS = """
    import gc, grpc

    def collect():
        gc.collect()
        return "collected"

    print(json.dumps(grpc.__version__))
    with Client(endpoint, timeout_s=30, dial_timeout_s=30) as client:
        client.put("/fork", "1")
        with client.watch("/fork") as watch:
            for _ in range(5):
                client.put("/fork", "1")
                child(lambda: next(watch).kv.value.decode())
                next(watch)
        child(lambda: get(client))
        gc.disable()
        get(client)
    del client, watch
    child(collect)
    child(get_with_own)
    print(json.dumps(get_with_own()))
"""


def installed(version: str) -> Path:
    """Return a directory with only this release of grpcio."""
    directory = KEPT / version
    if directory.exists():
        return directory
    KEPT.mkdir(parents=True, exist_ok=True)
    part = Path(tempfile.mkdtemp(dir=KEPT))
    options = ["--no-deps", "--no-compile", "--only-binary=:all:", f"--target={part}"]
    command = [sys.executable, "-m", "pip", "install", *options, f"grpcio=={version}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    if done.returncode:
        shutil.rmtree(part)
        unavailable(f"grpcio {version} cannot be installed: {done.stderr}")
    return part.rename(directory)


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with cluster("kvstore", tmp_path_factory.mktemp("member")) as (member,):
        yield member.endpoint


@pytest.mark.parametrize("version", [OLDEST, WITH_CYCLES, NEWEST])
def test_both_processes_work_after_a_fork(endpoint, version):
    assert version in ALLOWED.specifier
    imported, *results = run(FORKS, endpoint, PYTHONPATH=str(installed(version)))
    assert Version(imported) == Version(version)
    assert results == [*["1"] * 6, "collected", "1", "1"]


def test_no_later_minor_release_than_the_tested_one_is_allowed():
    major, minor, *_ = NEWEST.split(".")
    assert f"{major}.{int(minor) + 1}.0" not in ALLOWED.specifier
