"""Runs the tests of ``open_ports.py`` in a network namespace that has only the loopback device."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.cluster.namespaces import unavailable_reason
from tests.interop import unavailable

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


@pytest.mark.drill("refusal: anyone could use the peer port")
@pytest.mark.drill("refusal: anyone could use the client port")
def test_open_ports(tmp_path):
    if reason := unavailable_reason():
        unavailable(reason)
    isolated = "unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"
    tests = "pytest", "-q", "-pno:cacheprovider", f"--basetemp={tmp_path}/tests"
    path = Path(__file__).with_name("open_ports.py")
    environment = os.environ | {"PYTEST_ADDOPTS": ""}
    subprocess.run([*isolated, sys.executable, "-m", *tests, path], env=environment, check=True)
