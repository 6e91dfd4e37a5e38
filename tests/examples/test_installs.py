"""The programs of the tutorial and of "Write a real service" need only what they install."""

import shutil
import subprocess

import pytest

from tests.docs.manual import ROOT
from tests.examples.installs import Environment, copy_checkout, pip_arguments

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.new_interpreter]

CALL = """
import os, runpy
from consensus import Replica
from consensus.launcher.ports import free_addresses
from statemachines import Queue
from {module} import {machine}

peer, endpoint = free_addresses(2)
os.environ["RAFTYARD_ENDPOINTS"] = endpoint
secret = os.environ["RAFTYARD_SECRET"] = "a secret of this test"
replica = Replica(peer, secret=secret, client_address=endpoint)
replica.replicate({machine}())
replica.replicate(Queue(), "mails")  # the tutorial pushes jobs
with replica:
    replica.wait_ready(120)
    print(runpy.run_path("web.py")["{module}"].{query})
    assert os.system("raftyard status --timeout 120") == 0
"""
"""Serves a guide's machine with a secret, and calls it through the proxy of the guide's web.py."""


def test_each_guide_installs_what_it_uses(tmp_path):
    checkout = copy_checkout(tmp_path / "checkout")
    environment = Environment(tmp_path / "env")

    def follow(page, example, machine, query):
        environment.install(checkout, *pip_arguments(page))
        directory = shutil.copytree(ROOT / "examples" / example, tmp_path / example)
        options = {"cwd": directory, "env": environment.variables, "text": True}
        assert "2 passed" in subprocess.check_output(["pytest", "-q"], **options)
        program = CALL.format(module=example, machine=machine, query=query)
        return subprocess.check_output(["python", "-c", program], **options).splitlines()

    assert "[]" in follow("TUTORIAL", "tickets", "Tickets", "taken()")
    assert "0" in follow("WRITING", "shop", "Shop", "available('tea')")
