"""The codec agrees with the previous release, because members compare the hashes of its texts."""

import attrs
import pytest

from benchmarks.library.scheduler.machine import KINDS
from consensus import SyncClient
from consensus.launcher.cluster import Cluster, Program
from tests.upgrade.hashes import index_and_hash
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, ROOT, previous_release
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SEEDS = 1000
CYCLES = """
import sys
from benchmarks.library.records.machine import PlainScheduler
from benchmarks.library.scheduler.machine import sample_request
from consensus import SyncClient, proxy

for endpoint in sys.argv[1:]:
    with SyncClient([endpoint]) as client:
        jobs = proxy(client, PlainScheduler, timeout_s=60)
        for number in range(6):
            jobs.submit(sample_request(number))
        jobs.complete(jobs.claim("first").number)
        jobs.release(jobs.claim("second").number)
        jobs.claim("third")
        print(*jobs.totals())
"""
PAGE = """
import sys
from benchmarks.library.scheduler.machine import Scheduler, sample_request
from consensus import SyncClient, proxy

with SyncClient(sys.argv[1:]) as client:
    jobs = proxy(client, Scheduler, timeout_s=60)
    expected = {number: jobs.submit(sample_request(number)) for number in range(3)}
    expected[0] = jobs.claim("first")
    page = jobs.page()
    print(type(page).__name__, list(page), page == expected)
"""


def test_seeded_values_have_equal_texts_values_and_errors():
    arguments = "-m", "tests.upgrade.texts_program", "0", str(SEEDS)
    expected = output_of(previous_release(), *arguments)
    found = output_of(PRESENT, *arguments)
    for line, expected_line in zip(found.splitlines(), expected.splitlines(), strict=True):
        assert line == expected_line
    for case in '"graph"', "(path: ", "a row of a Table could not be read back", "nests deeper":
        assert case in found


@pytest.mark.parametrize("kind", KINDS)
def test_members_of_both_releases_have_the_same_jobs(tmp_path, kind):
    previous = previous_release()
    program = Program.serve("benchmarks.library.records.machine:PlainScheduler", ROOT)
    environment = {"PYTHONPATH": str(ROOT), "SCHEDULER_RECORDS": kind}
    cluster = Cluster(attrs.evolve(program, environment=environment), tmp_path, size=2)
    cluster.members[0].prefix = "sh", "-c", 'cd "$0" && exec "$@"', str(previous.tree)
    with cluster, SyncClient(cluster.endpoints) as client:
        totals = output_of(PRESENT, "-c", CYCLES, *cluster.endpoints, **environment)
        assert totals.splitlines() == ["5 1", "10 2"]
        wait_until_sync(lambda: len({*map(index_and_hash, cluster.endpoints)}) == 1)
        report = client.report(timeout_s=60)
        assert len({member.release for member in report.members}) == 2
        for status in client.status().values():
            assert {problem["code"] for problem in status["problem_details"]} <= {"release-waits"}


@pytest.mark.parametrize("kind", ["dataclass", "pydantic"])
def test_a_client_of_the_previous_release_reads_a_page(tmp_path, kind):
    program = Program.serve("benchmarks.library.scheduler.machine:Scheduler", ROOT)
    environment = {"PYTHONPATH": str(ROOT), "SCHEDULER_RECORDS": kind}
    with Cluster(attrs.evolve(program, environment=environment), tmp_path, size=1) as cluster:
        output = output_of(previous_release(), "-c", PAGE, *cluster.endpoints, **environment)
    assert output.strip() == "dict [0, 1, 2] True"
