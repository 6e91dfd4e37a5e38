"""Notices the changes of a member's status, logs them, and wakes those who watch the status."""

from __future__ import annotations

import asyncio

from consensus.engines.native.driver import Driver
from consensus.engines.native.membership.change_log import ChangeLog
from consensus.engines.native.reads import LeaderRequests
from consensus.runtime.logs import get_logger
from consensus.types import Role

log = get_logger("consensus.engines.native.member")


class StatusChanges:
    """Compares the core with its state at the last call of ``publish``."""

    def __init__(self, driver: Driver, leader_requests: LeaderRequests) -> None:
        self._driver = driver
        self._leader_requests = leader_requests
        self._repairing = driver.core.repairing
        self._wants_state = driver.core.wants_state
        self._change_log = ChangeLog(driver.core)
        self._published: tuple[object, ...] = ()
        self.changed = asyncio.Event()
        """Set at the next change, and then replaced."""

    def publish(self) -> None:
        """Report what has changed."""
        core = self._driver.core
        if self._repairing and not core.repairing:
            log.info("repaired: this member has all committed entries and votes again")
        self._repairing = core.repairing
        if self._wants_state and not core.wants_state and self._driver.has_state:
            log.info("this member no longer waits for the state of the leader")
        self._wants_state = core.wants_state
        self._change_log.follow(core)
        now = (core.role, core.term, core.leader, core.configuration, core.transfer_target)
        if now != self._published:
            if core.role is Role.LEADER and self._published[:1] != (Role.LEADER,):
                log.info("became leader", term=core.term)
            self._published = now
            self._leader_requests.leader_changed(core.leader)
            self.changed.set()
            self.changed = asyncio.Event()
