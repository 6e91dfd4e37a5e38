"""Under faults, each kept command has exactly one job, and each undone command has none."""

import pytest

from chaos.api import Kind, Outcome, ReplicaTarget, Verdict, check_cell
from chaos.history.format import History, Operation
from tests.chaos.workloads.pushed_jobs import PushingJobs, check_pushed_jobs

CALLS = [
    ("a", False, Outcome.OK),
    ("b", False, Outcome.OK),
    ("u", False, Outcome.UNKNOWN),
    ("r", True, Outcome.OK),
    ("d", False, Outcome.FAIL),
]


def check(kept, jobs):
    operations = [
        Operation(at, at, "place", "", at, outcome=outcome, input=["disk", token, fails])
        for at, (token, fails, outcome) in enumerate(CALLS)
    ]
    output = {"kept": {"disk": [*kept]}, "jobs": [["disk", token] for token in jobs]}
    read = Operation(9, 9, "read", "", 9, outcome=Outcome.OK, output=output)
    return check_pushed_jobs(History(operations=[*operations, read]))


@pytest.mark.parametrize(
    ("kept", "jobs", "kind"),
    [
        ("ab", "ab", None),
        ("abu", "abu", None),
        ("ab", "a", Kind.LOST_ITEM),
        ("abu", "ab", Kind.LOST_ITEM),
        ("ab", "abb", Kind.RECEIVED_TWICE),
        ("ab", "abu", Kind.FAILED_WRITE_APPLIED),
        ("ab", "abr", Kind.FAILED_WRITE_APPLIED),
        ("abr", "abr", Kind.FAILED_WRITE_APPLIED),
        ("abd", "abd", Kind.FAILED_WRITE_APPLIED),
        ("abb", "abb", Kind.FAILED_WRITE_APPLIED),
        ("ab", "ba", Kind.OUT_OF_ORDER),
        ("a", "a", Kind.LOST_WRITE),
    ],
)
def test_the_checker_rejects_wrong_histories(kept, jobs, kind):
    result = check(kept, jobs)
    assert [each.kind for each in result.findings] == [kind] * bool(kind)
    assert result.verdict is (Verdict.VIOLATED if kind else Verdict.OK)


def test_a_history_without_a_final_read_decides_nothing():
    assert check_pushed_jobs(History()).verdict is Verdict.UNKNOWN


@pytest.mark.slow
@pytest.mark.xdist_group("chaos-clusters")
def test_each_kept_command_has_one_job_under_faults(tmp_path):
    target = ReplicaTarget(PushingJobs.machine)
    check_cell(target, PushingJobs, faults="kill+kill-all+partition", seconds=6, out=tmp_path)
