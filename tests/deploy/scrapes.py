"""Evaluates the supplied alert rules in promtool, with the series of real members."""

import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path

from tests.interop import require_program

ALERTS = Path(__file__).resolve().parents[2] / "deploy/monitoring/machine-alerts.yaml"
OF_QUEUES = re.compile(r"^(raftyard_(?:jobs|command)\w*)\{(.*)\} (.*)", re.MULTILINE)


class Scrapes:
    """The queue metrics of a ``ReplicaGroup``. Each ``add`` stands for one minute."""

    def __init__(self, group, directory):
        self._group = group
        self._file = directory / "rule-test.json"
        self._values = defaultdict(dict)
        self._minutes = 0

    def add(self):
        for name, replica in self._group.replicas.items():
            for metric, labels, value in OF_QUEUES.findall(replica.metrics()):
                series = f'{metric}{{job="raftyard",instance="{name}",{labels}}}'
                self._values[series][self._minutes] = value
        self._minutes += 1

    def assert_fired(self, *alerts):
        """Exactly these pairs of an alert and a queue have fired at some time."""
        series = [
            {"series": name, "values": " ".join(it.get(n, "_") for n in range(self._minutes))}
            for name, it in self._values.items()
        ]
        check = {
            "expr": 'max by (alertname, machine) (max_over_time(ALERTS{alertstate="firing"}[1d]))',
            "eval_time": f"{self._minutes - 1}m",
            "exp_samples": [
                {"labels": f'{{alertname="{alert}",machine="{queue}"}}', "value": 1}
                for alert, queue in alerts
            ],
        }
        test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
        self._file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}))
        command = [require_program("promtool"), "test", "rules", self._file]
        done = subprocess.run(command, capture_output=True, text=True, timeout=100)
        assert done.returncode == 0, done.stdout + done.stderr
