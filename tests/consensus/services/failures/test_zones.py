"""A time zone that a host lacks goes to the vote; a mistyped name does not."""

import sys
import threading
import zoneinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import pytest

from consensus import CommandFailed, Refused, command, with_options
from consensus.machines.commands.runner import CommandRunner
from consensus.machines.outcomes.exceptions import Origin, origin_of
from consensus.runtime import zones
from tests.consensus.services.failures.machines import WEAK, Shelf

NAME = "Asia/Calcutta"


def zone_on(member, name):
    if member in WEAK:
        raise ZoneInfoNotFoundError(f"No time zone found with key {name}")
    return ZoneInfo(name)


class Zones(Shelf):
    @command
    def add_name(self, name: str) -> None:
        self.items.append(zone_on(self.member, name).key)

    @command
    def add_checked(self, name: str) -> None:
        try:
            self.items.append(zone_on(self.member, name).key)
        except ZoneInfoNotFoundError:
            raise Refused("no such zone") from None

    @command
    def add_zone(self, zone: ZoneInfo) -> None:
        self.items.append(zone.key)


@pytest.mark.parametrize(
    "name", ["Europe/Berlim", "Mars/Olympus", "Europe", "UTC/1", "x" * 300, ""]
)
def test_a_mistyped_name_is_an_error_of_the_command(name):
    with pytest.raises((KeyError, OSError, ValueError)) as raised:
        ZoneInfo(name)
    assert origin_of(raised.value, Zones) is Origin.COMMAND


def test_the_error_of_a_host_without_zones_is_uncertain(monkeypatch):
    monkeypatch.setitem(sys.modules, "tzdata.zoneinfo.Asia", None)
    zoneinfo.reset_tzpath([])
    try:
        with pytest.raises(ZoneInfoNotFoundError) as raised:
            ZoneInfo.no_cache(NAME)
    finally:
        zoneinfo.reset_tzpath()
    assert origin_of(raised.value, Zones) is Origin.UNCERTAIN


@pytest.mark.slow
@pytest.mark.parametrize("method", ["add_name", "add_checked"])
def test_members_that_lack_the_zone_keep_an_acknowledged_command(members, method):
    group = members(Zones)
    group.activate()
    WEAK.update(b=0, c=0)
    getattr(with_options(group.proxies["a"], timeout_s=60), method)(NAME)
    assert group.states() == [[NAME]] * 3


@pytest.mark.slow
def test_a_zone_in_an_argument_halts_no_member(members, monkeypatch):
    def decode_on_member(runner, *arguments):
        current.member = runner._machine.member
        try:
            return resolve(runner, *arguments)
        finally:
            current.member = ""

    current = threading.local()
    resolve = CommandRunner._resolve_logged
    monkeypatch.setattr(CommandRunner, "_resolve_logged", decode_on_member)
    monkeypatch.setattr(zones, "ZoneInfo", lambda name: zone_on(vars(current).get("member"), name))
    group = members(Zones)
    group.activate()
    WEAK.update(b=0, c=0)
    with_options(group.proxies["a"], timeout_s=60).add_zone(ZoneInfo(NAME))
    assert group.states() == [[NAME]] * 3


@pytest.mark.slow
def test_only_a_real_zone_waits_for_a_stopped_member(members):
    group = members(Zones)
    group.activate()
    group.stop("c")
    WEAK.update(a=0, b=0)
    with pytest.raises(CommandFailed, match="Calcuta"):
        with_options(group.proxies["a"], timeout_s=60).add_name("Asia/Calcuta")
    group.wait_paused(group.send("a", "add_name", NAME), "install or update the package tzdata")
