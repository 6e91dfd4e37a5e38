"""Each client and tool on each kind of network. All connections use TLS and host names."""

import pytest

from tests.networks.cells import CALLS, LARGE_BYTES, LIBRARIES, assert_sent_once, running_site
from tests.upgrade.releases import PRESENT

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("networks")]

TOOLS = ["raftyard_call", "raftyard_operation", "kvctl"]
SETTINGS = {"kvctl": "--command-timeout", "raftyard_call": "--timeout"}
SETTINGS |= {"raftyard_operation": "--timeout"}


@pytest.fixture(scope="module")
def cell(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site"), PRESENT, PRESENT) as cell:
        yield cell


@pytest.mark.parametrize("row", [*LIBRARIES, *TOOLS, "sql_transaction", "kvctl_unverified"])
@pytest.mark.parametrize("column", ["distance", "slow lookups"])
def test_a_slow_connection_is_established(cell, row, column):
    assert cell(row, column)["error"] == ""


def test_kvctl_reaches_its_only_endpoint_at_a_distance(cell):
    assert cell("kvctl", "distance", timeout_s=30, endpoints=1)["error"] == ""


@pytest.mark.parametrize(
    "row", [*CALLS, "raftyard_call", "kvstore_client", "kvstore_comparison", "kvctl"]
)
def test_a_large_request_crosses_a_slow_uplink_once(cell, row):
    size = {"raftyard_call": 250_000, "kvstore_comparison": 700_000}.get(row, LARGE_BYTES)
    assert_sent_once(cell(row, "uplink", size=size), size)


def test_a_transaction_sends_a_write_with_its_statement_and_with_its_commit(cell):
    assert_sent_once(cell("sql_transaction", "uplink", size=250_000), 2 * 250_000)


def test_a_slow_dial_does_not_repeat_a_large_read(cell):
    outcome = cell("kvstore_comparison", "uplink and slow lookups", size=LARGE_BYTES, endpoints=1)
    assert_sent_once(outcome, LARGE_BYTES)


def test_an_upload_outlasts_the_pings_of_grpc(cell):
    assert_sent_once(cell("kvstore_client", "uplink", size=1_500_000), 1_500_000)


@pytest.mark.parametrize("row", ["client_operations", "raftyard_operation"])
def test_an_operation_works_on_a_slow_uplink(cell, row):
    assert cell(row, "uplink")["error"] == ""


@pytest.mark.parametrize("row", LIBRARIES)
def test_a_client_connects_again_after_the_name_server_has_stopped(cell, row):
    assert cell(row, "lookups stop")["error"] == ""


@pytest.mark.parametrize("row", ["async_client", "sync_client", "kvstore_client"])
def test_a_client_fails_over_after_the_name_server_has_stopped(cell, row):
    assert cell(row, "lookups and a member stop", timeout_s=20)["error"] == ""


@pytest.mark.parametrize("row", [*LIBRARIES, *TOOLS])
def test_an_error_names_a_silent_name_server(cell, row):
    error = cell(row, "no lookups", timeout_s=1.5)["error"]
    assert "host name was not resolved" in error
    assert SETTINGS.get(row, "timeout_s") in error
    assert "did not answer in time" not in error


@pytest.mark.parametrize("row", ["async_client", "sync_client", "kvstore_client", "kvctl"])
def test_an_error_names_an_upload_that_needs_more_time(cell, row):
    error = cell(row, "uplink", timeout_s=3, size=1_000_000)["error"]
    assert "slow link" in error
    assert SETTINGS.get(row, "timeout_s") in error


@pytest.mark.parametrize("endpoints", [1, 3])
def test_an_error_names_a_dial_timeout_that_is_too_short(cell, endpoints):
    assert "--dial-timeout" in cell("kvctl", "moon", timeout_s=5, endpoints=endpoints)["error"]
