"""The library's alert rules and dashboard, in promtool and against the metrics of a real member."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from consensus import MethodMachine, command, context
from consensus.problems import Code
from consensus.services.events.consumers import encode_command
from consensus.testing import ReplicaGroup
from statemachines import Queue
from tests.interop import require_program
from tests.waiting import wait_until_sync

MONITORING = Path(__file__).resolve().parents[2] / "deploy/monitoring"
ALERTS = MONITORING / "machine-alerts.yaml"
RULES = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]
PANELS = json.loads((MONITORING / "machine-dashboard.json").read_text())["panels"]
QUERIES = [target["expr"] for panel in PANELS for target in panel["targets"]]


def problem(code, severity):
    return f'raftyard_problem code="{code}",severity="{severity}"'


SERIES = {
    "MemberDown": {"up": ("1", "1"), "raftyard_up": ("1", "0")},
    "NoLeader": {"raftyard_has_leader": ("1", "0")},
    "GroupDown": {'up n="1"': ("0", "0"), 'up n="2"': ("1", "0")},
    "RedundancyLost": {
        problem("redundancy-lost", "warning"): (None, "1"),
        problem("clock-differs", "warning"): ("1", None),
    },
    "Problem": {
        problem("state-differs", "error"): (None, "1"),
        problem("state-differs", "warning"): ("1", None),
    },
    "SwitchOpen": {
        problem("switch-open", "warning"): (None, "1"),
        problem("clock-differs", "warning"): ("1", None),
    },
    "RolloutPaused": {
        "raftyard_voters_applying": ("2", "2"),
        problem("rollout-paused", "warning"): (None, "1"),
        problem("rollout-open", "warning"): ("1", "1"),
    },
    "DiskLow": {
        problem("disk-low", "warning"): (None, "1"),
        problem("clock-differs", "warning"): ("1", None),
    },
    "Overloaded": {"raftyard_calls_rejected_total": ("500", "0+10")},
    "MemberSlow": {
        problem("member-slow", "warning"): (None, "1"),
        problem("clock-differs", "warning"): ("1", None),
    },
    "Warning": {
        problem("member-slow", "warning"): ("1", None),
        problem("overloaded", "warning"): ("1", None),
        problem("disk-low", "warning"): ("1", None),
        problem("clock-differs", "warning"): (None, "1"),
        problem("timer-failing", "warning"): ("1", None),
        problem("rollout-open", "warning"): ("1", None),
    },
    "FrequentElections": {"raftyard_term": ("9", "0+1")},
    "MemberBehind": {'raftyard_member_lag member="a"': ("500", "20000")},
    "CommandErrors": {"raftyard_command_errors_total": ("5", "0+1")},
    "SlowCalls": {"raftyard_slow_calls_total": ("0+0.2", "0+1")},
    "SlowDisk": {
        'raftyard_log_sync_seconds_bucket le="0.1"': ("0+100", "0"),
        'raftyard_log_sync_seconds_bucket le="1"': ("0+100", "0+100"),
        'raftyard_log_sync_seconds_bucket le="+Inf"': ("0+100", "0+100"),
    },
    "TimerFailing": {"raftyard_timers_failing": ("0", "1")},
    "ConsumerStuck": {"raftyard_consumer_stalled_seconds": ("40", "0+60")},
    "QueueStuck": {
        'raftyard_jobs machine="busy",state="free"': ("9", "9"),
        'raftyard_commands_total machine="busy",command="ack"': ("0+2", "5+1"),
        'raftyard_command_failures_total machine="busy",command="ack"': ("0+1", "5+1"),
        'raftyard_commands_total machine="busy",command="extend"': ("0+20", "0+20"),
        'raftyard_commands_total machine="other",command="ack"': ("0+1", "0+1"),
        'raftyard_jobs machine="idle",state="free"': ("0", "0"),
        'raftyard_jobs machine="idle",state="delayed"': ("3", "3"),
    },
    "JobsFailed": {
        'raftyard_jobs state="failed"': ("0", "1"),
        'raftyard_jobs state="delayed"': ("3", "0"),
    },
    "BackupOverdue": {
        "raftyard_backup_age_seconds": ("7000", "7300"),
        "raftyard_backup_interval_seconds": ("3600", "3600"),
    },
    "NoBackup": {"raftyard_up": ("1", "1"), "raftyard_backup_age_seconds": ("5", None)},
}
"""For each alert, "metric labels" with healthy and failing values: start + increase per minute."""


def rule_test(alert):
    series = []
    for selector, values in SERIES[alert.removeprefix("Raftyard")].items():
        metric, _, labels = selector.partition(" ")
        for job, value in zip(("raftyard-healthy", "raftyard-failing"), values, strict=True):
            if value is not None:
                name = f'{metric}{{job="{job}",{labels}}}'
                series.append({"series": name, "values": f"{value}x40"})
    check = {
        "expr": f'count by (job) (ALERTS{{alertname="{alert}", alertstate="firing"}})',
        "eval_time": "35m",
        "exp_samples": [{"labels": '{job="raftyard-failing"}', "value": 1}],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}


DISK_TEST = {
    "input_series": [
        {"series": 'raftyard_problem{job="raftyard",instance="b",code="disk-low"}', "values": "1x5"}
    ],
    "promql_expr_test": [
        {
            "expr": 'count by (instance) (ALERTS{alertstate="firing"})',
            "eval_time": "2m",
            "exp_samples": [{"labels": '{instance="b"}', "value": 1}],
        }
    ],
    "interval": "1m",
}


def switch_test(values, up, firing):
    """Return a test with a sample every 15 s. ``firing`` says for some times whether it fires."""
    labels = 'job="raftyard"'
    series = [
        {"series": f'raftyard_problem{{{labels},code="switch-open"}}', "values": values},
        {"series": f"raftyard_up{{{labels}}}", "values": up},
    ]
    checks = [
        {
            "expr": 'count(ALERTS{alertname="RaftyardSwitchOpen", alertstate="firing"})',
            "eval_time": time,
            "exp_samples": [{"labels": "{}", "value": 1}] * fires,
        }
        for time, fires in firing.items()
    ]
    return {"interval": "15s", "input_series": series, "promql_expr_test": checks}


@pytest.mark.slow
def test_each_alert_fires_only_for_the_failing_group_and_each_panel_is_valid(tmp_path):
    promtool, tests, panels = require_program("promtool"), tmp_path / "tests", tmp_path / "panels"
    cases = [rule_test(rule["alert"]) for rule in RULES]
    cases.append(DISK_TEST)
    before_first_scrape = rule_test("RaftyardCommandErrors")
    before_first_scrape["input_series"][1]["values"] = "_x30 1x10"
    cases.append(before_first_scrape)
    # A switch with the longest default trial, and one that stays open while the members restart.
    cases.append(switch_test("1x22 stale", "1x40", {"4m": False, "5m": False, "6m": False}))
    cases.append(switch_test("1x11 stale _ 1x30", "1x11 stale _ 1x30", {"6m": True}))
    tests.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": cases}))
    rules = [
        {"record": f"panel{number}", "expr": query.replace("$__rate_interval", "5m")}
        for number, query in enumerate(QUERIES)
    ]
    panels.write_text(yaml.safe_dump({"groups": [{"name": "panels", "rules": rules}]}))
    for words in (
        ["check", "config", MONITORING / "machine-prometheus.yaml"],
        ["check", "rules", panels],
        ["test", "rules", tests],
    ):
        subprocess.run([promtool, *words], check=True)


class Shop(MethodMachine):
    @command
    def sell(self) -> None:
        context.emit(1)
        context.schedule(self.sell, after=60)


def test_a_member_has_each_metric_and_label_that_they_use(tmp_path, monkeypatch):
    monkeypatch.setattr("consensus.report.STUCK_CONSUMER_S", 0)
    with ReplicaGroup(Shop, Queue, size=1, ports=True, backup_directory=tmp_path) as group:
        replica = group.replicas["a"]
        group.proxy(Shop).sell()
        group.client().propose(encode_command("claim", "Shop", "bill", owner="w", ttl_ms=1), 30)
        adapter = replica._host.runner.node.group.router.adapters["Shop"]
        adapter.slow_calls.counts["query", "total"] = 1
        wait_until_sync(lambda: replica.report().last_backup, 30)
        text = replica.metrics()
    assert 'raftyard_consumer_lag{consumer="bill",machine="Shop"} 1.0' in text
    assert 'raftyard_problem{code="consumer-stuck",severity="warning"} 1.0' in text
    assert "raftyard_tolerated_failures 0.0" in text
    families = text_string_to_metric_families(text)
    labels = {each.name: {*each.labels} for family in families for each in family.samples}
    for query in (*QUERIES, *(rule["expr"] for rule in RULES)):
        known = {"job", "instance"}.union(
            *map(labels.__getitem__, re.findall(r"raftyard_\w+", query))
        )
        for names in re.findall(r"by \((.*?)\)", query):
            assert {*names.split(", ")} <= known, query
        for codes in re.findall(r'code[=!~]+"(.*?)"', query):
            assert {*codes.split("|")} <= {*Code}
