"""The client across a fork, with the only release of grpcio that is allowed."""

import pytest

from tests.kvstore.client.forks import run
from tests.kvstore.processes import cluster
from tests.requirements import declared, pinned

pytestmark = [pytest.mark.slow, pytest.mark.new_interpreter, pytest.mark.timeout(400)]

ALLOWED = declared()["grpcio"]
NEWEST = str(pinned()["grpcio"].specifier).removeprefix("==")

FORKS = """
    import gc

    def collect():
        gc.collect()
        return "collected"

    with Client(endpoint, timeout_s=30, dial_timeout_s=30) as client:
        client.put("/fork", "1")
        with client.watch("/fork") as watch:
            for _ in range(5):
                client.put("/fork", "1")
                child(lambda: next(watch).kv.value.decode())
                next(watch)
        child(lambda: get(client))
        gc.disable()
        get(client)
    del client, watch
    child(collect)
    child(get_with_own)
    print(json.dumps(get_with_own()))
"""


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory):
    with cluster("kvstore", tmp_path_factory.mktemp("member")) as (member,):
        yield member.endpoint


def test_both_processes_work_after_a_fork(endpoint):
    assert run(FORKS, endpoint) == [*["1"] * 6, "collected", "1", "1"]


def test_no_later_minor_release_than_the_tested_one_is_allowed():
    major, minor, *_ = NEWEST.split(".")
    assert f"{major}.{int(minor) + 1}.0" not in ALLOWED.specifier
