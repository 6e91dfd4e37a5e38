"""The restores in the section ``$time`` of a snapshot of 0.13, and the numbers that follow them."""

from consensus.machines.router import Router
from consensus.runtime.restores import first_position, original_position, token_after
from consensus.services.time.schedule import Schedule
from consensus.statemachine import GroupTime, run_steps

STORED = b'["",{"offset_ms":0,"group_id":"5d3c0e1f7a9b2468","restores":[[41,1800000000000,43]]}]\n'


def test_stored_restores_keep_their_numbers():
    schedule = Schedule(Router(), GroupTime())
    run_steps(schedule.load_steps([STORED]))
    restores = schedule.time.restores
    assert token_after(7, restores) == 1_800_000_000_000_000
    assert first_position(41, restores) == 410_000
    assert first_position(42, restores) == 1_800_000_000_000_010_000
    assert original_position(first_position(43, restores), restores) == 430_000
    assert original_position(later := first_position(44, restores), restores) == later
    assert b"".join(schedule.snapshot().chunks()) == STORED
