"""A plain PySyncObj program, and a program whose data directory changes."""

import functools
import re

import pytest

from chaos.api import CellFailed, ClusterFailed, Kind, ProgramTarget, check_cell, start_cluster
from consensus import proxy
from examples.faults import test_pysyncobj as example
from statemachines import Counter

pytestmark = pytest.mark.slow

MEMBER = """
import os, signal, sys
from consensus import Replica
from statemachines import Counter
replica = Replica(sys.argv[1], sys.argv[2].split(","), sys.argv[3].replace("PID", str(os.getpid())))
replica.replicate(Counter())
replica.start()
signal.pause()
"""


def test_a_partition_of_pysyncobj_shows_stale_reads(tmp_path, monkeypatch):
    monkeypatch.setattr(example, "check_cell", functools.partial(check_cell, out=tmp_path))
    with pytest.raises(CellFailed) as failure:
        example.test_reads_are_fresh()
    report = failure.value.result.report
    assert Kind.STALE_READ in report.violations
    assert report.methods["add"].unknown  # The isolated member had no majority.
    page = failure.value.result.history_path.with_name("report.html").read_text()
    text = re.sub(r"(?s)<(pre|code|script|style)\b.*?</\1>", "", page)
    assert not re.findall(r"(?i)raftyard|etcd|kvstore|\blease|revision|state machine", text)


@pytest.mark.drill("refusal: the data directory changes at a restart")
def test_a_program_must_choose_the_same_directory_at_each_start(tmp_path):
    def total_after_a_restart(name):
        command = ["python", "-c", MEMBER, "{address}", "{members}", tmp_path / name / "{name}"]
        with start_cluster(ProgramTarget(command), tmp_path / f"run-{name}", nodes=2) as cluster:
            counter = proxy(cluster.client(), Counter, timeout_s=60)
            counter.add(3)
            cluster.kill(*cluster.members)
            cluster.heal()
            return counter.read()

    with pytest.raises(ClusterFailed, match="the same directory at each start"):
        total_after_a_restart("PID")
    assert total_after_a_restart("fixed") == 3
