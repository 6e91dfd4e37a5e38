"""The participants benchmark measures each of its parts, and draws its chart."""

import re
from xml.etree import ElementTree

import pytest

from benchmarks.common.pages import PAGE
from benchmarks.common.peers import etcd_path
from benchmarks.participants import failover
from benchmarks.participants.__main__ import CHART, ETCD_RELEASE
from tests.benchmarks.running import output_of

pytestmark = pytest.mark.slow


def test_members_and_watchers_appear_in_the_tables_and_the_chart(tmp_path):
    sizes = "--members 2 --watchers 1 --watchers 4 --seconds 1 --changes 1"
    printed = output_of("benchmarks.participants", *sizes.split(), "--output", str(tmp_path))
    assert printed.strip() in (tmp_path / PAGE).read_text("utf-8")
    assert float(re.search(r"^\| 2 \| \S+ \| (\S+) \|$", printed, re.MULTILINE)[1]) > 0
    systems = ["library", "etcd"] if etcd_path(ETCD_RELEASE) else ["library"]
    assert re.findall(r"^\| (\w+) \| 4 \|", printed, re.MULTILINE) == systems
    assert len(ElementTree.parse(tmp_path / CHART).findall(".//{*}circle")) == 2 + 2 * len(systems)


def test_every_holder_reconnects_in_the_failover(monkeypatch):
    monkeypatch.setattr(failover, "TTL_S", 0)  # skips the wait for locks to expire
    measured = failover.measure_failover(2)
    assert measured.failed == 0
    assert measured.handshakes >= 2
