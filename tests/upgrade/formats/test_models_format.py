"""Stored pydantic models get their private defaults from the activation of 0.5 on.

``models_program`` has written the samples. In that of 0.5, ``__unset__`` names private attributes.
"""

import subprocess
from pathlib import Path

import pytest

from consensus.codec.state.hashing import hash_steps
from consensus.statemachine import run_steps
from tests.upgrade.models_program import Ticket, Tickets, open_replica

STORED = Path(__file__).parents[1] / "stored"
MISSING = [None, None]
DEFAULTS = [0, 0]


@pytest.mark.slow
def test_commands_of_0_4_keep_their_results_until_the_activation(tmp_path):
    subprocess.run(["tar", "xf", STORED / "models-0.4.tar.xz"], cwd=tmp_path, check=True)
    replica, tickets = open_replica(tmp_path)
    with replica:
        assert tickets.history() == [MISSING, MISSING]
        replica.save_snapshot()
    replica, tickets = open_replica(tmp_path)
    with replica:
        assert tickets.look("snapshot") == tickets.look("log") == DEFAULTS
        assert not replica.status().problems


def test_attributes_that_were_deleted_after_the_activation_stay_deleted(tmp_path):
    subprocess.run(["tar", "xf", STORED / "models-0.5.tar.xz"], cwd=tmp_path, check=True)
    replica, tickets = open_replica(tmp_path)
    with replica:
        assert tickets.look("snapshot") == tickets.look("log") == MISSING


def test_a_model_without_its_private_attribute_has_the_hash_of_0_4():
    ticket = Ticket()
    del ticket._uses
    hashes = run_steps(hash_steps({"ticket": ticket}, Tickets._raftyard_methods.codec))
    assert hashes["ticket"].hex()[:16] == "c5836d11aa14dab4"
