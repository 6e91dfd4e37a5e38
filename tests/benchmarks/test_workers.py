import pytest

from benchmarks.kvstore.rounds import Client
from benchmarks.kvstore.workers import measure, with_workers


@pytest.mark.slow
def test_the_cpu_time_of_a_member_includes_its_workers():
    found = dict(measure(with_workers(1), Client.python(), 1.0))
    assert found.keys() == {"put", "get"}
    assert all(rate > 0 and 0 < main < total for rate, main, total in found.values())
