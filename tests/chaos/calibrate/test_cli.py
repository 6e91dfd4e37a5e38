"""Calibration: a known defect of a real system is found, and nothing on the control."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

import chaos.calibrate.cli
from chaos.calibrate.cli import SCENARIOS
from chaos.calibrate.scenario import Scenario, ScenarioResult
from chaos.checkers.verdict import Verdict
from chaos.cli import main
from chaos.cluster.targets.base import Target
from chaos.cluster.targets.etcd import EtcdTarget, namespace_command
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.history.reader import read_history
from tests.interop import require_program, unavailable

pytestmark = pytest.mark.xdist_group("chaos-clusters")

ALL = [scenario for each in SCENARIOS.values() for scenario in each]


def test_all_scenarios_are_listed_with_their_defects() -> None:
    assert len({scenario.name for scenario in ALL}) == len(ALL)
    for scenario in ALL:
        assert scenario.finds
        assert scenario.defect.startswith(("etcd #", "PySyncObj "))
    listed = CliRunner().invoke(main, ["calibrate", "--list"])
    assert listed.exit_code == 0
    assert all(scenario.name in listed.output for scenario in ALL)


def test_unknown_scenario_is_refused() -> None:
    result = CliRunner().invoke(main, ["calibrate", "etcd", "--only", "heisenbug"])
    assert result.exit_code == 2
    assert "'heisenbug' is not a scenario; there are progress-ahead" in result.output


def test_all_scenarios_of_etcd_have_a_control() -> None:
    assert all(isinstance(one.control(), KvstoreTarget) for one in SCENARIOS["etcd"] if one.control)
    assert all(one.control is not None for one in SCENARIOS["etcd"])


@pytest.mark.parametrize(
    ("found", "control", "code", "text"),
    [
        (True, None, 0, "found"),
        (True, Verdict.OK, 0, "found"),
        (False, Verdict.OK, 1, "missed"),
        (True, Verdict.VIOLATED, 1, "false-alarm"),
        (True, Verdict.UNKNOWN, 2, "invalid"),
    ],
)
def test_finding_on_a_control_is_a_false_alarm(
    found: bool,
    control: Verdict | None,
    code: int,
    text: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def run_scenario(
        scenario: Scenario, target: Target, path: Path, *_: object, is_control: bool = False
    ) -> ScenarioResult:
        verdict = control if is_control and control else Verdict.VIOLATED
        is_found = verdict is Verdict.VIOLATED if is_control else found
        name = f"{target.name} on {target.engine}"
        return ScenarioResult(scenario, name, is_found, verdict, 1.0, 1, "a gap", path)

    monkeypatch.setattr(chaos.calibrate.cli, "run_scenario", run_scenario)
    monkeypatch.setattr(EtcdTarget, "check", lambda _: None)
    words = ["calibrate", "--only", "future-watch", "--out", str(tmp_path)]
    words += [] if control is None else ["--control"]
    result = CliRunner().invoke(main, [*words, "--json"])
    document = json.loads(result.output)
    assert (result.exit_code, document["verdict"]) == (code, text)
    on_control = document["calibrations"][0]["control"]
    assert on_control == control or on_control["verdict"] == control.value
    result = CliRunner().invoke(main, words)
    assert result.exit_code == code
    assert ("kvstore on native" in result.output) == (control is not None)


@pytest.mark.interop
def test_known_defect_of_etcd_is_found(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    require_program("etcd")
    if namespace_command() is None:
        unavailable("unshare --mount is refused here; run as root, or allow user namespaces")
    if EtcdTarget().version() != "3.4.23":
        unavailable(f"etcd {EtcdTarget().version()} is not the release with the known defects")
    words = ["calibrate", "etcd", "--control", "--only", "deletion-at-compaction"]
    words += ["--out", str(tmp_path)]
    result = CliRunner().invoke(main, [*words, "--json"])
    document = json.loads(result.output)
    assert document["verdict"] == "found", document
    assert result.exit_code == 0
    (found,) = document["calibrations"]
    assert Path(found["history"]).exists()
    assert Path(found["history"]).with_name("report.html").exists()
    control = found["control"]
    assert control["target"] == "kvstore on native"
    assert control["verdict"] == "ok" and not control["found"], control
    history = read_history(Path(control["history"]))
    assert any(one.f == "compact" for one in history.operations), (
        "the control had the same operations"
    )
    assert any(watcher.notices for watcher in history.watchers.values())
    record_property("counted", f"{found['defect']}: {found['evidence']}")
