"""Differences between the states of members."""

from consensus.services.reports.differences import StateDifferences
from consensus.services.reports.table import ReportTable


def test_a_difference_is_forgotten_when_a_member_replaces_its_state():
    """After a skip, the others take this member's state, and hash it at the index of the vote."""
    table, differences = ReportTable("a"), StateDifferences()
    program = {"Shelf": {"classes": {}}}
    table.own |= {"program": program, "hashes": [(5, {"Shelf": {"items": "without"}})]}
    table.others["b"] = table.own | {"hashes": [(5, {"Shelf": {"items": "with"}})]}
    assert differences.update(table)
    table.others["b"]["hashes"] = [(6, {"Shelf": {"items": "without"}})]
    assert not differences.update(table)
