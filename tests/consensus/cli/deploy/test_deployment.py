"""The decisions of ``raftyard switch --machine``. ``tests/deploy`` has whole deployments."""

import contextlib
import os
import subprocess
import sys

import pytest
from click.testing import CliRunner

from consensus import proxy
from consensus.cli.deploy.switch import switch
from tests.deploy.hosts import SECRET, TIMEOUT_S, Hosts, start_unit
from tests.deploy.releases import MACHINE, PASSES, RAISES, Releases, Shop
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

DEPLOY = ("--", "echo", "DEPLOYING")
ADVICE = "deploy it with `raftyard switch --machine`"


def raftyard(release, *arguments, **variables):
    result = subprocess.run(
        [sys.executable, "-m", "consensus.cli", *arguments],
        cwd=release,
        env=os.environ | {"RAFTYARD_SECRET": SECRET} | variables,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    return result.returncode, result.stdout + result.stderr


class Member(contextlib.ExitStack):
    """The only member of a group. It has the label "v1", and one sale."""

    def __init__(self, directory):
        super().__init__()
        self.hosts = self.enter_context(Hosts(directory))
        self.client = self.enter_context(self.hosts.client("host-a"))
        self.shop = proxy(self.client, Shop, timeout_s=TIMEOUT_S)
        self.endpoint = self.hosts.address("host-a", 8001)
        self.release = Releases(directory)
        self.first = self.release(1, label="'v1'")

    def start(self, release):
        if self.hosts.processes:
            self.hosts.stop("host-a")
        settings = {"MACHINE": MACHINE, "MEMBERS": "a=http://host-a:7001", "START": ""}
        start_unit(self.hosts, "host-a", PYTHONPATH=str(release), **settings)
        self.hosts.wait_for("/livez", "host-a")

    def switch(self, release, *arguments, **variables):
        options = ["--machine", MACHINE, "--endpoints", self.endpoint, "--timeout=30"]
        return raftyard(release, "switch", *options, *arguments, **variables)

    def refusal(self, release, *options, **variables):
        """Return the output of a deployment that must do nothing."""
        index = self.client.report().switch_index
        code, output = self.switch(release, *options, *DEPLOY, **variables)
        assert (code, "DEPLOYING" in output) == (1, False), output
        assert self.client.report().switch_index == index
        return output

    def verify(self, price):
        self.shop.sell(1)
        assert self.shop.read()[0] == [(0, 1), (1, price)]
        self.hosts.wait_for("/health", "host-a")


@pytest.fixture
def member(tmp_path):
    with Member(tmp_path) as member:
        member.start(member.first)
        member.shop.sell(0)
        yield member


def test_no_option_overrides_a_certain_failure(member):
    wrong = {"RAFTYARD_SECRET": "another secret of these tests"}
    assert "secret" in member.refusal(member.first, "--allow-down", "--timeout=1", **wrong)
    assert "ValueError" in member.refusal(member.release(2, RAISES), "--force")
    assert "ModuleNotFound" in member.refusal(member.release(2, "import missing"), "--force")


@pytest.mark.drill("refusal: uncertain finding of the check")
def test_force_overrides_an_uncertain_finding(member):
    assert "needs a switch" in member.refusal(member.release(2, label="'v1'"))
    assert "stays a list" in member.refusal(member.release(2, initial="set()"))
    clock = member.release(2, "self.began_ns = time.time_ns()")
    assert "another result when they run again" in member.refusal(clock)
    hanging = member.release(2, "time.sleep(1000)")
    assert "longer than --check-timeout" in member.refusal(hanging, "--check-timeout=3")
    ending = member.release(2, "if not IS_MEMBER: os._exit(0)")
    assert raftyard(ending, "check", MACHINE, "--against", member.endpoint)[0] == 2
    assert "--force deploys" in member.refusal(ending)
    assert member.switch(ending, "--force")[0] == 0
    member.start(ending)
    member.verify(price=2)


def test_an_open_switch_is_joined_replaced_or_aborted(member):
    unlabelled = member.release(2, label="''")
    assert member.switch(unlabelled)[0] == 0
    begun = member.client.report()
    assert member.switch(unlabelled)[0] == 0
    assert (begun.next_label, begun.switch_index) == ("", member.client.report().switch_index)
    code, output = member.switch(member.release(3, PASSES, initial="()"), "--wait=1", *DEPLOY)
    assert (code, "continues with the program 'v1'" in output) == (4, True), output
    member.verify(price=1)


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (b"#!/bin/sh\r\ntrue\r\n", "CRLF"),
        (b"#!/usr/bin/env sh\r\ntrue\r\n", "CRLF"),
        (b"#! /missing/sh -e\n", "/missing/sh, does not exist"),
    ],
)
def test_a_script_that_cannot_start_begins_no_switch(tmp_path, script, cause):
    path = tmp_path / "deploy.sh"
    path.write_bytes(script)
    path.chmod(0o700)
    result = CliRunner().invoke(switch, ["v2", "--", str(path)])
    assert (result.exit_code, cause in result.output) == (1, True), result.output


def test_an_omitted_trial_is_reported_also_after_the_switch(member):
    full_disk = (
        "import shutil\n"
        "usage = shutil.disk_usage('.')._replace(free=100)\n"
        "if IS_MEMBER: shutil.disk_usage = lambda path: usage"
    )
    second = member.release(2, PASSES, at_import=full_disk)
    member.client.begin_switch(raftyard(second, "label", MACHINE)[1].strip(), TIMEOUT_S)
    member.start(second)
    assert member.shop.sell(1) == 2
    code, output = member.switch(second, *DEPLOY)
    assert (code, output.count("a has not tried the migrations")) == (0, 1), output


def test_a_failed_deployment_leaves_the_switch_of_another_operator(member):
    other = (
        f"{sys.executable} -m consensus.cli switch v3 --timeout=30 --endpoints {member.endpoint}"
    )
    assert member.switch(member.release(2), "--", "sh", "-c", f"{other}; false")[0] == 3
    assert member.client.report().next_label == "v3"


@pytest.mark.new_interpreter
def test_sigterm_ends_the_deploy_command_and_leaves_the_switch_open(member):
    script = "trap 'echo ENDED; kill $!; exit' TERM; sleep 60 & kill $PPID; wait"
    code, output = member.switch(member.release(2), "--", "sh", "-c", f"sleep 1; {script}")
    assert (code, "ENDED" in output, "may be waiting" in output) == (3, True, True), output
    assert member.switch(member.first)[0] == 0
    member.verify(price=1)


@pytest.mark.new_interpreter
def test_an_interrupted_check_has_deployed_nothing(member):
    interrupting = member.release(2, "os.kill(os.getppid(), 15); time.sleep(1000)")
    assert "interrupted. No switch has begun" in member.refusal(interrupting, "--force")


@pytest.mark.drill("DEPLOYMENTS.md#manual-switch", "label-differs")
def test_a_label_that_was_deployed_without_a_switch(member):
    second = member.release(2)
    member.start(second)
    code, output = member.switch(member.first, "--wait=1", *DEPLOY)
    assert (code, "DEPLOYING" in output) == (3, True), output
    wait_until_sync(lambda: ADVICE in " ".join(member.client.report().problems), TIMEOUT_S)
    code, output = member.switch(second, *DEPLOY)
    assert code == 0, output
    member.verify(price=2)


def test_a_rollback_after_migrate_names_the_restore(member):
    is_live = "IS_MEMBER and threading.current_thread().name != 'raftyard-trial'"
    second = member.release(2, PASSES, f"if {is_live}: {RAISES}", at_import="import threading")
    assert member.switch(second)[0] == 0
    member.start(second)
    code, output = member.switch(second, *DEPLOY)
    assert (code, "Follow the members' advice" in output) == (3, True), output
    assert "restore all members" in member.refusal(member.first, "--force")


def test_the_check_warns_about_code_outside_the_label(member):
    def check(label):
        release = member.release("build()", at_import="from web import build", label=label)
        return raftyard(release, "check", MACHINE, "--strict", "--against", member.endpoint)

    code, output = check("source_label(__name__)")
    assert (code, "commands use web, whose" in output) == (1, True), output
    assert check("source_label(__name__, 'web')")[0] == 0


def test_the_files_of_a_label_are_listed(tmp_path):
    release = Releases(tmp_path)(1, label="source_label('shop', 'web')")
    *files, label = raftyard(release, "label", MACHINE, "--files")[1].splitlines()
    assert [line[66:] for line in files] == ["shop.py", "web.py"]
    assert raftyard(release, "label", MACHINE) == (0, f"{label}\n")
