"""A sample of the Kubernetes check, and the example."""

from __future__ import annotations

import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop import require_kubernetes
from tests.kubernetes.checks import SAMPLE, run_checks
from tests.kvstore.cli.kvctl.running import clean_environment, kvctl
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.interop, pytest.mark.timeout(600)]


def test_a_control_plane_moves_from_etcd_to_kvstore_and_back(tmp_path: Path) -> None:
    run_checks(tmp_path, SAMPLE, print)


def test_the_commands_that_the_example_prints(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "examples.kubernetes", f"--bin-dir={require_kubernetes()}"]
    root = Path(__file__).parents[2]
    with subprocess.Popen(command, cwd=root, stdout=subprocess.PIPE, text=True) as example:
        try:
            assert example.stdout is not None
            *exports, create, get = map(str.split, itertools.islice(example.stdout, 3, 10))
            variables = dict(words[1].split("=") for words in exports)
            kubeconfig = Path(variables["KUBECONFIG"])
            environment = clean_environment({**variables, "HOME": str(tmp_path)})
            subprocess.run(create, env=environment, check=True, timeout=120)
            wait_until_sync(lambda: b"/default/web-" in kvctl(get[1:], variables).stdout, 120)
        finally:
            example.terminate()
    assert example.returncode == 0
    assert not kubeconfig.parent.exists()
