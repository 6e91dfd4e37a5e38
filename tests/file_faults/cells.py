"""The cells of the matrix, and what must hold in each of them."""

import errno
import os
import re
import shutil
import signal
import subprocess
import time
from itertools import product
from pathlib import Path
from typing import NamedTuple

from tests.file_faults.servers import FAILURES, NAMES, SNAPSHOT_COUNT, Kvstore, Servers
from tests.waiting import wait_until_sync

KINDS = {
    "memory": lambda home: Servers(home, "InMemory"),
    "sqlite": lambda home: Servers(home, "InSqlite"),
    "kvstore": Kvstore,
}
SCOPES = {"one": ("a", NAMES), "alone": ("a", "a"), "all": (NAMES, NAMES)}
"""The members with the fault, and those that run meanwhile."""
REMEDIES = {"EACCES": "chown -R", "EIO": "recurs", "EROFS": "writable", "ENOMEM": "Free memory"}
CALLS = {"lasting": (0, 2**30), **{f"call {n}": (n, n) for n in (0, 1, 2, 3, 5, 8, 13, 21, 34)}}
"""The numbers of the first and the last system call on the path that fail."""
PLACES = ("start", "row")
DATA = re.compile(r".*\.(wal|snap|sqlite|mdb)|checkpoint")
KEPT = re.compile(r"\.damaged|\.discarded")
ROW = "row-{:03}"
WRITING_S = 2.0
"""How long a group with a fault gets to take further rows, which it may not be able to."""
TIMEOUT_S = 40


class Cell(NamedTuple):
    kind: str
    scope: str
    role: str
    """A path whose numbers are replaced by "N", and "#1" for the newest of its kind."""
    fault: str
    """The name of an error, or "bytes"."""
    detail: str

    def __str__(self):
        return " ".join(self)


def roles(directory):
    """Return the paths of a directory by their role, which is equal on all members."""
    found = {}
    for path in sorted([directory, *directory.rglob("*")], reverse=True):
        pattern = re.sub(r"\d+", "N", str(path.relative_to(directory)))
        found[f"{pattern}#{sum(each.startswith(f'{pattern}#') for each in found) + 1}"] = path
    return found


class Matrix:
    """A stopped group with acknowledged rows, from which each cell begins."""

    def __init__(self, kind, home, *, crashed):
        self.kind, self.servers = kind, KINDS[kind](home)
        self._home, self._rows = home, []
        try:
            self._serve_all()
            for count in (3 * SNAPSHOT_COUNT, SNAPSHOT_COUNT // 2):
                self.servers.stop()  # for a snapshot or checkpoint
                self._serve_all()
                for _ in range(count):
                    self._write(1, TIMEOUT_S)
                    self._serve_all()  # a member that lags would get a snapshot instead of the rows
        finally:
            self.servers.stop(signal.SIGKILL if crashed else signal.SIGTERM)
        self._first_rows = self._rows.copy()
        for name in NAMES:
            (home / name).rename(home / f"{name}.saved")

    def cells(self):
        for (role, path), scope in product(roles(self._home / "a.saved").items(), SCOPES):
            for error, calls in product(REMEDIES, CALLS):
                if DATA.match(path.name) or CALLS[calls][0] <= 5:
                    yield Cell(self.kind, scope, role, error, calls)
            if path.is_file() and path.stat().st_size:
                for place in PLACES if DATA.fullmatch(path.name) else PLACES[:1]:
                    yield Cell(self.kind, scope, role, "bytes", place)

    def run(self, cell):
        """Return whether the fault has occurred. Raise ``AssertionError`` if the cell fails."""
        self._reset()
        victims, running = SCOPES[cell.scope]
        paths = {name: roles(self._home / name).get(cell.role) for name in victims}
        paths = {name: path for name, path in paths.items() if path}
        try:
            check = self._change_bytes if cell.fault == "bytes" else self._fail_calls
            has_occurred = check(cell, paths, running)
        finally:
            self.servers.stop(signal.SIGKILL)
        for name in NAMES:
            assert "Traceback" not in self.logged(name) or "node halted" in self.logged(name), (
                f"{name} has exited with a traceback"
            )
        return has_occurred

    def logged(self, name):
        return self.servers.log(name).read_text(errors="replace")

    def _fail_calls(self, cell, paths, running):
        number, FAILURES.value = getattr(errno, cell.fault), 0
        files = self._data_files(paths)
        for name in running:
            fault = (bytes(paths[name]), number, *CALLS[cell.detail]) if name in paths else None
            self.servers.start(name, fault)
        for name in running:
            self._wait_started(name)
        if ended := [name for name in paths if not self.servers.is_running(name)]:
            self._check_message(cell, ended[0], paths[ended[0]])
        if sum(map(self.servers.is_running, NAMES)) > 1:
            self._write(SNAPSHOT_COUNT + 5, WRITING_S)
        self.servers.stop()
        if not FAILURES.value:
            return False
        if cell.scope == "alone":  # afterwards, its peers would hide a loss
            self._check_kept(files)
        self._serve_all()
        kept = [path for path in self._home.rglob("*") if KEPT.search(path.name)]
        assert not kept, f"an error of the system was treated as damage: {kept}"
        return True

    def _check_message(self, cell, name, path):
        """SQLite and LMDB do not say which of their files has failed, and SQLite hides why."""
        logged = self.logged(name)
        assert re.sub(r"-(wal|shm|lock)$", "", str(path)) in logged, "the file is not named"
        if ".sqlite" not in path.name or cell.detail == "lasting":
            assert os.strerror(getattr(errno, cell.fault)) in logged, "the error is not named"
            assert REMEDIES[cell.fault] in logged, "the remedy does not fit the error"

    def _change_bytes(self, cell, paths, running):
        files = self._data_files(paths)
        if not [path for path in paths.values() if _damage(path, cell.detail)]:
            return False
        is_data = DATA.fullmatch(next(iter(paths.values())).name)
        if cell.scope == "one" and is_data:
            self._serve_all()
            return True
        for _ in range(2):  # the second startup finds what the first has left
            for name in running:
                self.servers.start(name)
            for name in running:
                self._wait_started(name)
            serving = [name for name in paths if self._has_rows(name)]
            self.servers.stop()
            files = {path: link for path, link in files.items() if link.parent.name not in serving}
            self._check_kept({path: files[path] for path in files.keys() - {*paths.values()}})
        return True

    def _data_files(self, names):
        """Return a second hard link of each file with data, which shows what becomes of it."""
        links = {}
        for name in names:
            (folder := self._home / "links" / name).mkdir(parents=True)
            for path in (self._home / name).rglob("*"):
                if path.is_file() and DATA.fullmatch(path.name):
                    links[path] = folder / f"{path.stat().st_size} {path.name}"
                    links[path].hardlink_to(path)
        return links

    def _check_kept(self, files):
        """A member may write a later snapshot or checkpoint, which then replaces earlier files."""
        for path, link in files.items():
            found = link.stat()
            is_replaced = path.name == "checkpoint" and path.exists()
            if path.suffix == ".snap":
                is_replaced = any(each.name >= path.name for each in path.parent.glob("*.snap"))
            assert found.st_nlink > 1 or is_replaced, f"{path} was deleted"
            assert found.st_size >= int(link.name.split()[0]), f"{path} was truncated"

    def _reset(self):
        self._rows = self._first_rows.copy()
        shutil.rmtree(self._home / "links", ignore_errors=True)
        for name in NAMES:
            shutil.rmtree(self._home / name, ignore_errors=True)
            saved = self._home / f"{name}.saved"
            subprocess.run(["cp", "-a", "--sparse=always", saved, self._home / name], check=True)
            self.servers.log(name).write_text("")

    def _wait_started(self, name):
        servers = self.servers
        wait_until_sync(
            lambda: servers.is_listening(name) or not servers.is_running(name), TIMEOUT_S, "startup"
        )

    def _write(self, count, timeout_s):
        ends_s, wanted = time.monotonic() + timeout_s, len(self._rows) + count
        while len(self._rows) < wanted and time.monotonic() < ends_s:
            row = ROW.format(len(self._rows))
            if any(self.servers.add(name, row) for name in reversed(NAMES)):
                self._rows.append(row)

    def _has_rows(self, name):
        if (rows := self.servers.rows(name)) is None:
            return False
        assert not (lost := {*self._rows} - {*rows}), f"{name} has lost {sorted(lost)}"
        return True

    def _serve_all(self):
        """Act as a supervisor until each member serves all acknowledged rows."""

        def serves():
            for name in NAMES:
                if not self.servers.is_running(name):
                    self.servers.start(name)
            return all(map(self._has_rows, NAMES))

        wait_until_sync(serves, TIMEOUT_S, "all members serve their rows")


def _damage(path: Path, place):
    """Change four bytes at the start of a file, or in one of its rows. Return whether it has any.

    SQLite has no checksums, so there the header of that row's page is changed. Otherwise, all
    copies of the row are changed, because an LMDB file has outdated pages.
    """
    data = bytearray(path.read_bytes())
    offsets = [0]
    if place == "row":
        offsets = [match.start() for match in re.finditer(ROW.format(5).encode(), data)]
        if path.suffix == ".sqlite":
            offsets = [offset - offset % 4096 for offset in offsets]
    for offset in set(offsets):
        data[offset : offset + 4] = bytes(byte ^ 0x55 for byte in data[offset : offset + 4])
    with path.open("r+b") as file:
        file.write(data)
    return bool(offsets)
