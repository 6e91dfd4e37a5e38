"""The snapshots of ready-made machines are shown as JSON."""

import json

import pytest

from consensus.backup.show import state_json
from statemachines import Map
from tests.statemachines.builtin import MACHINES
from tests.statemachines.driver import Driver, pieces, snapshot_bytes
from tests.statemachines.sessions import in_sessions


def shown(data):
    return json.loads("".join(state_json(pieces(data))))


@pytest.mark.parametrize("kind", MACHINES)
def test_every_machine_has_a_head_and_rows(kind):
    assert shown(snapshot_bytes(kind())).keys() == {"head", "rows"}


def test_rows_are_shown_also_inside_a_session_machine():
    driver = Driver(Map)
    driver.do("put", key="host", value="db1")
    expected = {"head": 1, "rows": [["host", ['"db1"', 1]]]}
    assert shown(snapshot_bytes(driver.machine)) == expected
    assert shown(snapshot_bytes(in_sessions(driver.machine)))["state"] == expected


def test_a_state_that_only_begins_like_rows_is_shown_as_it_is():
    assert shown(b'["Map",1,2,3]') == ["Map", 1, 2, 3]
