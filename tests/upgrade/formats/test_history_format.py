"""Histories of ``chaos`` can be checked by later releases.

The samples are runs of the oracle's machine ``Room``, and of its service ``BreakerStaysOpen``.
The sample "unanswered" is of a workload with four methods. Release 0.4.0 wrote version 1.
The sample "rollout" deploys the next release of the inventory in ``examples/faults``.
The sample "plain" has one call that was sent as JSON to a plain state machine, and rejected.
"""

import lzma
from pathlib import Path

import pytest

from chaos.api import Kind, LoadFloor, Verdict, check_history
from chaos.checkers.assumptions import check_assumptions
from chaos.cluster.targets.base import TargetUnavailable
from chaos.history.format import DEPLOYED
from chaos.history.reader import parse_history
from chaos.runner.origin import recorded_target


def stored_history(version):
    with lzma.open(Path(__file__).parents[1] / f"stored/history-{version}.jsonl.xz", "rt") as lines:
        return parse_history(lines)


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("workload", ["Entering", "EnteringWithTexts"])
def test_a_stored_history_is_checked(version, workload):
    history = stored_history(version)
    assert history.header["version"] == version
    history.header["workload"] = f"tests.chaos.oracle.workloads:{workload}"
    assert check_history(history).verdict is Verdict.OK
    del history.operations[:11]
    assert check_history(history).verdict is Verdict.VIOLATED


def test_the_header_says_which_program_was_tested_and_where():
    header = stored_history(2).header
    with pytest.raises(TargetUnavailable, match=r"tested the program in \.;"):
        recorded_target(header)
    header["origin"]["directory"] = ""
    target = recorded_target(header)
    assert target.machine == "tests.chaos.oracle.machines:Room"
    assert target.api.value == header["target_api"]


def test_a_header_without_an_origin_names_its_target():
    assert recorded_target(stored_history(1).header).machine.endswith(":Room")


def test_a_method_that_has_not_recovered_is_stored():
    assert check_history(stored_history("2-unrecovered")).violations == {Kind.NOT_RECOVERED: 1}


def test_the_methods_without_an_answer_in_an_isolation_are_stored():
    result = check_assumptions(stored_history("2-unanswered"), LoadFloor(0, 0, 0))
    assert [finding.kind for finding in result.findings] == [Kind.UNANSWERED] * 4


def test_it_is_stored_that_a_plain_machine_has_received_json():
    (finding,) = check_assumptions(stored_history("2-plain"), LoadFloor(0, 0, 0)).findings
    assert "sent as JSON" in finding.text


def test_a_rollout_passes_only_with_its_outcome():
    history = stored_history("2-rollout")
    assert check_history(history).verdict is Verdict.OK
    history.faults[:] = [event for event in history.faults if event.kind != DEPLOYED]
    assert check_history(history).verdict is Verdict.UNKNOWN


def test_the_restarts_of_a_rollout_do_not_count_as_faults():
    history = stored_history("2-rollout")
    history.header["faults_expected"] = True
    assert check_history(history).counts == {Kind.FAULT_WITHOUT_EFFECT: 1}
