"""The benchmark of the product example."""

import re

import pytest

from benchmarks.library.product.loads import LOADS
from tests.benchmarks.running import output_of

pytestmark = pytest.mark.slow


def test_each_load_has_a_rate_and_idle_servers_have_a_cpu_time():
    output = output_of("benchmarks.product", "--no-delays", "--rounds=1", "--seconds=0.05")
    assert re.findall(r"^\| (.*) \| Raftyard \| \d", output, re.MULTILINE) == list(LOADS)
    busy = re.findall(r"^\| (.*) \| Raftyard, 5,000 µs \|.*\) \| \d+ \|$", output, re.MULTILINE)
    assert busy == [load for load in LOADS if "busy" in load]
    assert re.search(r"^\| Raftyard \| \d", output, re.MULTILINE)
