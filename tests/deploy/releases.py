"""Releases of a small program, and clients that use it during deployments."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from consensus import MethodMachine, SyncClient, command, proxy, query
from tests.deploy.hosts import SECRET, TIMEOUT_S
from tests.waiting import wait_until_sync

MACHINE = "shop.domain:Shop"
DOMAIN = """
import os, sys, time
from consensus import MethodMachine, command, context, migration, query, source_label

IS_MEMBER = "serve" in sys.argv
{at_import}

class Shop(MethodMachine, label={label}, version={version}):
    def __init__(self):
        self.sales = []
        self.migrated = {initial}
        self.expired_leases = 0

    @command
    def sell(self, number):
        self.sales.append((number, {price}))
        return {price}

    @command
    def renew(self):
        context.schedule(self.expire, after=10, key="lease")

    @command
    def expire(self):
        self.expired_leases += 1

    @query
    def read(self):
        return self.sales, self.migrated, self.expired_leases
"""
MIGRATION = """
    @migration({version})
    def migrate_to_{version}(self):
        self.migrated = [*self.migrated, {version}]
        {statement}
"""
PASSES = "pass"
RAISES = "raise ValueError"
RAISES_ON_MEMBERS = "if IS_MEMBER: raise ValueError"
KILLS_MEMBERS = "if IS_MEMBER: os._exit(9)"


class Releases:
    """Installs each release into a new directory, with other web code."""

    def __init__(self, directory):
        self._directories = (directory / f"release-{number}" for number in itertools.count(1))

    def __call__(
        self, price, *migrations, label="source_label(__name__)", at_import="", initial="[]"
    ):
        version = 1 + len(migrations)
        source = DOMAIN.format(
            price=price, version=version, label=label, at_import=at_import, initial=initial
        )
        for version, statement in enumerate(migrations, 2):
            source += MIGRATION.format(version=version, statement=statement)
        directory = next(self._directories)
        web = f"def build(): return {directory.name.rpartition('-')[2]}"
        files = {"shop/__init__.py": "", "shop/domain.py": source, "shop/web.py": web}
        for name, text in (files | {"bin/raftyard": ""}).items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
        return directory


class Shop(MethodMachine):
    """What the clients know of each release."""

    @command
    def sell(self, number): ...

    @command
    def renew(self): ...

    @query
    def read(self): ...


class Load(contextlib.ExitStack):
    """Sells and renews a lease until ``verify``. No call may fail."""

    def __init__(self, endpoints):
        super().__init__()
        self.acknowledged = []
        self.longest_wait_s = 0.0
        self._endpoints = endpoints
        self._stopping = threading.Event()
        threads = self.enter_context(ThreadPoolExecutor())
        self.client = self.enter_context(SyncClient(endpoints, secret=SECRET))
        self.callback(self._stopping.set)
        self.shop = proxy(self.client, Shop, timeout_s=300)
        self._callers = [threads.submit(self._sell), threads.submit(self._renew)]

    def _sell(self):
        while not self._stopping.wait(0.05):
            number = len(self.acknowledged)
            began_s = time.monotonic()
            self.acknowledged.append((number, self.shop.sell(number)))
            self.longest_wait_s = max(self.longest_wait_s, time.monotonic() - began_s)

    def _renew(self):
        while not self._stopping.wait(1):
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
        wait_until_sync(lambda: not self.client.report().problems, TIMEOUT_S)
