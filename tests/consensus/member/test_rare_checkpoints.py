"""Switches, rollouts, failure votes and random histories work without frequent checkpoints.

This is a sample of the tests that ``-p tests.rare_checkpoints`` can run.
"""

import pytest

from tests.consensus.deployment.rollout import test_rollout
from tests.consensus.deployment.switch import test_migrated
from tests.consensus.deployment.switch.programs import on_disk
from tests.consensus.services.failures import test_errors
from tests.consensus.services.failures.conftest import members as members
from tests.consensus.services.failures.machines import Table
from tests.lifecycle import test_histories
from tests.rare_checkpoints import rare_checkpoints as rare_checkpoints

pytestmark = pytest.mark.slow


def test_a_switch(replica_group):
    test_migrated.test_a_majority_keeps_the_migration_through_a_power_loss(replica_group, on_disk)


def test_a_rollout(replica_group):
    test_rollout.test_the_former_program_serves_until_a_majority_is_prepared(replica_group, on_disk)


def test_a_failure_vote(members):
    test_errors.test_a_command_stands_if_one_member_has_applied_it(members, Table, "ab")


def test_a_random_history():
    test_histories.test_a_random_history("Notes")
