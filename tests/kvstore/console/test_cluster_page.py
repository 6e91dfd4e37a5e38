"""The console in a browser, on three members with TLS and authentication."""

from __future__ import annotations

import shlex
import signal
import subprocess
import sys

import pytest

from consensus import __version__
from tests.clusters import MemberProcess
from tests.interop import free_ports
from tests.kvstore.console.members import TIMEOUT_S, Members, b64
from tests.waiting import wait_until_sync

pytestmark = [
    pytest.mark.slow,
    pytest.mark.xdist_group("console-cluster"),
]


@pytest.fixture
def cluster(tab, tmp_path):
    flags = ["--strict-reconfig-check=false", "--election-timeout=2000"]
    with Members(tmp_path, 3, flags, tls=True) as cluster:
        cluster.enable_auth()
        tab.open(cluster.url)
        tab.sign_in("root")
        tab.see("Healthy")
        yield cluster


def make_leader(cluster, tab, member):
    if cluster.leader() is not member:
        tab.click(f"Make leader: {member.name}")
    tab.see(member.name, ".tiles")
    assert cluster.leader() is member


def test_releases_rates_and_quota(cluster, tab):
    tab.see_all("[data-label=Release]", [__version__] * 3)
    tab.see("of 2 GiB", ".tiles")
    idle = "0/s\n0 reads, 0 writes"
    tab.see_all("[data-label=Requests]", [idle] * 3)
    cluster.target = cluster.members[2]

    def shows_the_writes():
        cluster.put("key")
        *others, written = tab.texts("[data-label=Requests]")
        return others == [idle] * 2 and written != idle and "\n0 reads" in written

    wait_until_sync(shows_the_writes, TIMEOUT_S)


def test_members_stop_and_restart(cluster, tab):
    serving, second, third = cluster.members
    cluster.put("key", "before")
    make_leader(cluster, tab, second)
    make_leader(cluster, tab, third)

    # The leader fails.
    cluster.kill(third)
    tab.see("nothing listens there")
    cluster.wait_ready()
    tab.see("Degraded")
    tab.go("keys?key=key")
    tab.click("Edit")
    tab.type("Value", "during")
    tab.click("Save")
    tab.see("during", ".value")

    # Without a quorum, keys and members are still shown.
    cluster.kill(second)
    tab.see("has no leader", "#banner")
    tab.click("History")
    tab.see("before", ".diff")
    tab.go("cluster")
    tab.see("1 of 3 members")

    # The restarted members do not know the token.
    cluster.launch(second)
    cluster.launch(third)
    cluster.wait_ready()
    tab.see_all("[data-label=Lag]", ["0", "0", "0"])
    tab.see("Healthy")

    # A watch continues after a restart of the member that serves the console.
    tab.go("watch")
    tab.see("Live")
    cluster.put("one")
    tab.see("1 event")
    cluster.kill(serving, signal.SIGTERM)
    tab.see("Reconnecting", "#banner")
    cluster.wait_ready()
    cluster.target = second
    cluster.sign_in("root")
    cluster.put("two")
    cluster.launch(serving)
    tab.see("Live")
    cluster.put("three")
    tab.see_all("[data-label=Key]", ["three", "two", "one"])
    tab.see_all("#banner p", [])
    assert "Traceback" not in serving.log.read_text()


def test_maintenance(cluster, tab, tmp_path):
    cluster.target = cluster.members[1]
    for _ in range(3):
        cluster.put("large", "x" * 1_000_000)
    snapshot = tab.download("Download snapshot", "snapshot-*.db")
    restore = ["snapshot", "restore", str(snapshot), "--data-dir", str(tmp_path / "restored")]
    subprocess.run([sys.executable, "-m", "kvstore.cli.kvctl", *restore], check=True)

    cluster.put("large", "")
    alarm = {"memberID": cluster.ids()["kvstore1"], "alarm": "NOSPACE"}
    cluster.call("maintenance/alarm", action="ACTIVATE", **alarm)
    tab.see("NOSPACE on kvstore1")
    tab.click("Compact history")
    tab.confirm("Compact")
    assert "compacted" in cluster.console("kv/range", key=b64("large"), revision=2).text

    def is_small(field):
        return int(cluster.call("maintenance/status")[field]) < 1_000_000

    wait_until_sync(lambda: is_small("dbSizeInUse"), TIMEOUT_S)
    tab.click("Defragment: kvstore1")
    tab.confirm("Defragment")
    assert is_small("dbSize")
    tab.click("Disarm NOSPACE on kvstore1")
    tab.see("Healthy")
    assert "alarms" not in cluster.call("maintenance/alarm")


def test_member_is_added_promoted_and_removed(cluster, tab, tmp_path):
    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    tab.click("Add member")
    tab.type("Name", "new")
    tab.type("Peer URLs", f" https://{peer}, ")
    tab.click("Add")
    tab.see("ETCD_NAME", "dialog pre")
    for setting in shlex.split(tab.texts("dialog pre")[0]):
        name, _, value = setting.removeprefix("ETCD_").partition("=")
        cluster.flags += (f"--{name.lower().replace('_', '-')}={value}",)
    tab.confirm("Done")
    tab.see("Not started")
    new = MemberProcess("new", client, peer, tmp_path / "new", tmp_path / "new.log")
    cluster.members.append(new)
    cluster.launch(new)
    tab.see_all("[data-label=Lag]", ["0"] * 4)
    cluster.target = new
    assert cluster.console("session").json()["learner"]
    cluster.target = cluster.members[0]
    tab.click("Promote: new")
    tab.see("now a voting member")
    tab.click("Remove: new")
    tab.confirm("Remove")
    tab.see("3 of 3 members")
    assert "new" not in cluster.ids()
