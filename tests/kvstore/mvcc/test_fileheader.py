"""Databases of machines with other page sizes, and the data formats of LMDB 0.9 and 1.0."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import lmdb
import pytest

from consensus.errors import DataDamaged, StorageError
from kvstore.apply.machine import DATABASE_NAME, KVStateMachine
from kvstore.mvcc import fileheader
from kvstore.server.opening import open_machine
from tests.interop import unavailable
from tests.kvstore.damage.flips import Content
from tests.kvstore.mvcc.foreign_files import development_format, other_byte_order
from tests.kvstore.server.configuration import settings

RECORDS = 60
PAGE_SIZES = (4096, 16384, 65536)

SYSCONF = """
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>
long sysconf(int name) {
    static long (*real)(int);
    if (name == _SC_PAGESIZE) return atol(getenv("PAGE_BYTES"));
    if (!real) real = (long (*)(int))dlsym(RTLD_NEXT, "sysconf");
    return real(name);
}
"""

VISIT = """
import sys
from pathlib import Path
from kvstore.apply.machine import KVStateMachine
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.damage.flips import Content
machine = KVStateMachine(Path(sys.argv[1]))
if sys.argv[2] == "write":
    Content(60, seed=1).write(machine)
for _ in machine.scrub_steps():
    pass
count = machine.query(pb.RangeRequest(key=b"\\0", range_end=b"\\0")).count
print(count, machine.db_size_in_use, machine.store.path.stat().st_size >= machine.db_size)
machine.close()
"""


@pytest.fixture(scope="module")
def sysconf(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a library that makes ``sysconf`` report another page size."""
    compiler = shutil.which("cc")
    if compiler is None:
        unavailable("no C compiler to pretend another page size with")
    directory = tmp_path_factory.mktemp("sysconf")
    (directory / "sysconf.c").write_text(SYSCONF)
    library = directory / "sysconf.so"
    source = str(directory / "sysconf.c")
    command = [compiler, "-shared", "-fPIC", "-o", str(library), source, "-ldl"]
    subprocess.run(command, check=True, timeout=60)
    return library


def visit(library: Path, directory: Path, what: str, page_bytes: int, release: str) -> str:
    """Open a store in a process with another page size."""
    environment = {
        **os.environ,
        "LD_PRELOAD": str(library),
        "PAGE_BYTES": str(page_bytes),
        "LMDB_DEFAULT_LIB_VERSION": release,
    }
    command = [sys.executable, "-c", VISIT, str(directory), what]
    done = subprocess.run(
        command, env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("release", ["0", "1"])
@pytest.mark.parametrize("page_bytes", PAGE_SIZES)
def test_a_store_works_with_other_page_sizes(
    sysconf: Path, tmp_path: Path, page_bytes: int, release: str
) -> None:
    written = visit(sysconf, tmp_path, "write", page_bytes, release)
    count, in_use, whole = written.split()
    assert (count, whole) == (str(RECORDS), "True")
    assert int(in_use) % min(page_bytes, 32768) == 0
    for other in PAGE_SIZES:
        assert visit(sysconf, tmp_path, "read", other, "0") == written
    header = fileheader.read_header(tmp_path / DATABASE_NAME, 2**40)
    assert header is not None
    if release == "1" and 3 in fileheader.readable_formats():
        assert header == fileheader.FileHeader(3, page_bytes)
    else:
        assert header == fileheader.FileHeader(1, min(page_bytes, 32768))


@pytest.fixture
def filled(tmp_path: Path) -> Path:
    """Return the file of a closed store."""
    machine = KVStateMachine(tmp_path)
    Content(RECORDS, seed=1).write(machine)
    machine.close()
    return tmp_path / DATABASE_NAME


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (other_byte_order, "the other byte order"),
        (development_format, "data format 2"),
    ],
)
def test_an_unreadable_format_is_no_damage(
    filled: Path, change: Callable[[bytes], bytes], message: str
) -> None:
    filled.write_bytes(change(filled.read_bytes()))
    before = filled.read_bytes()
    with pytest.raises(StorageError, match=message) as refused:
        asyncio.run(open_machine(settings(filled.parent), filled.parent, None))
    assert not isinstance(refused.value, DataDamaged)
    assert "kvctl snapshot save" in str(refused.value)
    assert filled.read_bytes() == before
    assert not list(filled.parent.glob("*.damaged*"))


def test_a_format_of_another_lmdb_release_is_no_damage(
    filled: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An lmdb package may be built on a system's LMDB 1.0."""
    monkeypatch.setattr(fileheader, "readable_formats", lambda: frozenset({3}))
    with pytest.raises(StorageError, match=r"written with LMDB 0\.9") as refused:
        asyncio.run(open_machine(settings(filled.parent), filled.parent, None))
    assert not isinstance(refused.value, DataDamaged)
    assert "install lmdb 3.0 or later" in str(refused.value)
    assert filled.exists()
    monkeypatch.undo()
    KVStateMachine(filled.parent).close()


def test_the_formats_of_older_packages(monkeypatch: pytest.MonkeyPatch) -> None:
    """Before lmdb 3.0 ``version`` has no parameter for a release."""
    for release, formats in (((0, 9, 31), {1}), ((1, 0, 0), {3})):
        monkeypatch.setattr(lmdb, "version", lambda subpatch=False, found=release: found)
        assert fileheader.readable_formats() == formats


SPOIL_LOCK = """
import os, sys
lock = os.open(sys.argv[1] + "-lock", os.O_RDWR)
os.pwrite(lock, bytes([os.pread(lock, 1, 4)[0] ^ 1]), 4)
"""
OPEN = """
import sys
from pathlib import Path
from kvstore.apply.machine import KVStateMachine
KVStateMachine(Path(sys.argv[1]).parent)
"""


def test_a_lock_of_another_release_is_no_damage(filled: Path) -> None:
    """Another program has the file open, with an LMDB that has another format of lock files.

    This process must not open the lock file: closing it would release LMDB's locks.
    """
    machine = KVStateMachine(filled.parent)
    said = ""
    for script in (SPOIL_LOCK, OPEN):
        command = [sys.executable, "-c", script, str(filled)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        said = done.stderr
    machine.close_without_commit()
    assert "is open in another program that uses another release of LMDB" in said
    assert "DataDamaged" not in said
    subprocess.run(command, timeout=60, check=True)  # "end that program, and start again"
