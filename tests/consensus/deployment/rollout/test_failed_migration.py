"""After a migration has failed on all voters, the status has only the remedy that applies."""

import pytest

from consensus.problems import Code
from tests.consensus.deployment.rollout.groups import converting, roll, started
from tests.consensus.deployment.switch.groups import WAIT_S, redeploy
from tests.consensus.deployment.switch.programs import fail_after_trial
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


def test_the_status_advises_neither_waiting_nor_starting_the_failed_program(replica_group):
    def codes():
        return {problem.code for problem in group.replicas["a"].report().problems}

    group = started(replica_group)
    failing = converting(2, fail_after_trial)
    roll(group, failing, "a")
    for name in "bc":
        redeploy(group, failing, name)
        wait_until_sync(lambda: codes() == {Code.MIGRATION_FAILED}, WAIT_S)

    group.stop("c")  # the others cannot know that it has not succeeded since
    wait_until_sync(lambda: codes() >= {Code.SWITCH_OPEN, Code.MEMBER_UNREACHABLE}, WAIT_S)
    assert Code.MIGRATION_FAILED in {problem.code for problem in group.problems()}
