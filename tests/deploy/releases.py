"""Releases of the guide's shop, and clients that use it during deployments."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from consensus import MethodMachine, SyncClient, command, proxy, query
from statemachines import Locks, hold
from tests.deploy.hosts import ROOT, SECRET, TIMEOUT_S
from tests.waiting import wait_until_sync

MACHINE = "shop:Shop"
WITH_LOCKS = "shop:with_locks"
PACKAGE = ROOT / "examples/shop"
IMPORTS = """import os, sys, time
from consensus import MachineSet, migration, source_label
from statemachines import Locks

IS_MEMBER = "serve" in sys.argv
{at_import}
"""
ATTRIBUTES = """
        self.migrated = {initial}
        self.expired_leases = 0
        self.ticks = 0"""
METHODS = """
    @command
    def sell(self, number):
        line = Line(item="tea", count={price})
        self.restock(line)
        self.pay(self.place(str(number), [line]))
        return line.count

    @command
    def renew(self):
        context.schedule(self.expire_lease, after=10, key="lease")

    @command
    def expire_lease(self):
        self.expired_leases += 1

    @command
    def start_ticks(self):
        context.schedule(self.tick, every=1, key="tick")

    @command
    def tick(self):
        self.ticks += 1

    @query
    def read(self):
        sales = [(int(order.customer), order.lines[0].count) for order in self.orders.values()]
        return sorted(sales), self.migrated, self.expired_leases

    @query
    def count_ticks(self):
        return self.ticks

    @query
    def count_sales(self):
        return len(self.orders)

    @command
    def audit(self):
        return len(self.orders)
"""
PROGRAM = """

def with_locks():
    return MachineSet(Shop=Shop(), Locks=Locks())
"""
MIGRATION = """
    @migration({version})
    def migrate_to_{version}(self):
        self.migrated = [*self.migrated, {version}]
        {statement}
"""
LAUNCHER = f"""#!/bin/sh
release=$(realpath "$(dirname "$0")/..")
PYTHONPATH=$release:$release/library exec {sys.prefix}/bin/raftyard "$@"
"""
"""A test can link ``library`` to another version of Raftyard."""
PASSES = "pass"
RAISES = "raise ValueError"
RAISES_ON_MEMBERS = "if IS_MEMBER: raise ValueError"
RAISES_AFTER_TRIAL = "assert not IS_MEMBER or threading.current_thread().name == 'raftyard-trial'"
KILLS_MEMBERS = "if IS_MEMBER: os._exit(9)"


def installed_shop():
    """Return a directory into which pip has installed the package. It is kept for later tests."""
    files = PACKAGE / "pyproject.toml", PACKAGE / "shop.py"
    digest = hashlib.sha256(b"".join(map(Path.read_bytes, files))).hexdigest()
    installed = ROOT / ".setup" / f"shop-{digest[:12]}"
    if installed.exists():
        return installed
    installed.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=installed.parent) as directory:
        source = shutil.copytree(PACKAGE, Path(directory, "source"))  # pip builds in place
        target = Path(directory, "target")
        options = "--quiet", "--no-deps", "--no-compile", f"--target={target}"
        subprocess.run([sys.executable, "-m", "pip", "install", *options, source], check=True)
        with contextlib.suppress(OSError):  # another test has been faster
            target.rename(installed)
    return installed


class Releases:
    """Makes each release a changed copy of the installed shop, with other web code.

    Without ``auto_switch``, only ``raftyard switch`` deploys these releases.
    """

    def __init__(self, directory, auto_switch=False):
        self._auto_switch = auto_switch
        self._directories = (directory / f"release-{number}" for number in itertools.count(1))

    def __call__(self, price, *migrations, label=None, at_import="", initial="[]", changes=()):
        """``price`` is the number of items in a sale. ``changes`` replace parts of the source."""
        directory = shutil.copytree(installed_shop(), next(self._directories))
        source = IMPORTS.format(at_import=at_import) + (directory / "shop.py").read_text()
        source += METHODS.format(price=price)
        for version, statement in enumerate(migrations, 2):
            source += MIGRATION.format(version=version, statement=statement)
        source += PROGRAM
        init = "def __init__(self) -> None:"
        arguments = f"version={1 + len(migrations)}" + (f", label={label}" if label else "")
        if label or not self._auto_switch:
            arguments += f", auto_switch={self._auto_switch}"
        for old, new in (
            ("class Shop(MethodMachine", f"class Shop(MethodMachine, {arguments}"),
            (init, init + ATTRIBUTES.format(initial=initial)),
            *changes,
        ):
            assert old in source, old
            source = source.replace(old, new)
        web = f"def build(): return {directory.name.rpartition('-')[2]}"
        for name, text in {"shop.py": source, "web.py": web, "bin/raftyard": LAUNCHER}.items():
            (directory / name).parent.mkdir(exist_ok=True)
            (directory / name).write_text(text)
        (directory / "bin/raftyard").chmod(0o700)
        return directory


class Shop(MethodMachine):
    """What the clients know of each release."""

    @command
    def sell(self, number): ...

    @command
    def renew(self): ...

    @command
    def start_ticks(self): ...

    @query
    def read(self): ...

    @query
    def count_ticks(self): ...

    @query
    def count_sales(self): ...

    @command
    def audit(self): ...


class Load(contextlib.ExitStack):
    """Starts a periodic timer, and sells and renews a lease until ``verify``. No call may fail."""

    def __init__(self, endpoints):
        super().__init__()
        self.acknowledged = []
        self.longest_wait_s = 0.0
        self._endpoints = endpoints
        self._stopping = threading.Event()
        self._threads = threads = self.enter_context(ThreadPoolExecutor())
        self.client = self.enter_context(SyncClient(endpoints, secret=SECRET))
        self.callback(self._stopping.set)
        self.shop = proxy(self.client, Shop, timeout_s=300)
        self._callers = [threads.submit(self._sell), threads.submit(self._renew)]

    def _sell(self):
        while not self._stopping.wait(0.25):
            number = len(self.acknowledged)
            began_s = time.monotonic()
            price = self.shop.sell(number) or dict(self.shop.read()[0])[number]
            self.acknowledged.append((number, price))
            self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - began_s)

    def _renew(self):
        self.shop.start_ticks()
        while not self._stopping.wait(2):
            self.shop.renew()

    def price(self):
        """Return the result of a command that is sent from now on."""
        count = len(self.acknowledged) + 2
        seller = self._callers[0]
        wait_until_sync(lambda: len(self.acknowledged) >= count or seller.done(), TIMEOUT_S)
        assert not seller.done(), seller.exception()
        return self.acknowledged[-1][1]

    def verify(self, migrated):
        """Check that each member has exactly the acknowledged sales, and has no problem."""
        self._stopping.set()
        for caller in self._callers:
            caller.result()
        for endpoint in self._endpoints:
            with SyncClient(endpoint, secret=SECRET) as client:
                state = proxy(client, Shop, timeout_s=TIMEOUT_S).read()
            assert state[:2] == (self.acknowledged, migrated)
        ticks = self.shop.count_ticks()
        wait_until_sync(lambda: self.shop.count_ticks() > ticks, TIMEOUT_S)
        wait_until_sync(lambda: not self.client.report().problems, TIMEOUT_S)


class LoadWithLocks(Load):
    """Also holds one lock throughout, takes another again and again, and watches the sales.

    The members must run ``WITH_LOCKS``.
    """

    TTL_S = 600

    def __init__(self, endpoints):
        super().__init__(endpoints)
        self._locks = proxy(self.client, Locks, timeout_s=300)
        self._held = contextlib.ExitStack()
        self._lease = self._held.enter_context(hold(self._locks, "door", ttl_s=self.TTL_S))
        self._tokens = []
        self._counts = []
        self._watch = self.enter_context(self.shop.count_sales.watch())
        self._watcher = self._threads.submit(self._note_counts)
        self._callers.append(self._threads.submit(self._take_lock))

    def _note_counts(self):
        for count in self._watch:
            self._counts.append(count)

    def _take_lock(self):
        while not self._stopping.wait(2):
            with hold(self._locks, "till", ttl_s=self.TTL_S) as lease:
                self._tokens.append(lease.token)

    def verify(self, migrated):
        super().verify(migrated)
        wait_until_sync(lambda: self._counts[-1:] == [len(self.acknowledged)], TIMEOUT_S)
        assert not self._watcher.done()
        assert self._counts == sorted(set(self._counts))
        assert self._tokens == sorted(set(self._tokens)) != []
        assert self._locks.holder("till") is None
        assert (self._locks.holder("door")["token"], self._lease.lost) == (self._lease.token, False)
        self._held.close()
