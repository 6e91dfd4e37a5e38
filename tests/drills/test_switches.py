"""Drills for deployments that have gone wrong."""

import contextlib
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import ConsensusError, with_options
from tests.drills.shop import WAIT_S, adding, with_arguments
from tests.drills.shop import drill as drill
from tests.logs import capture_logs
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

STRICT = with_arguments("halt_on_error=True")


def audit(attribute):
    return adding(f"@command\n    def audit(self): return len(self.{attribute})")


def halt(drill):
    """Call the wrong command until it has halted a majority."""

    def have_halted():
        running = [name for name, it in drill.group.replicas.items() if not it.status().halted]
        for name in running:
            with contextlib.suppress(ConsensusError):
                with_options(drill.shop(name), timeout_s=2, idempotency_key="audit").audit()
        return 2 * len(running) < len(drill.group.names)

    wait_until_sync(have_halted, WAIT_S)


@pytest.mark.drill("label-differs", "member-halted")
def test_a_halting_release_is_fixed_after_an_attempt_to_roll_back(drill):
    former = drill.release(STRICT, audit("items"))
    drill.found(former)
    drill.switch(drill.release(STRICT, audit("itmes")))
    halt(drill)
    drill.restart("abc", former, wait=False)
    drill.advice("label-differs", f"with the program {drill.label!r}")
    report = drill.group.replicas["a"].report
    wait_until_sync(lambda: report().needed_label == drill.label, WAIT_S)

    new_label = drill.release(STRICT, audit("orders"))
    refusal = drill.invoke("switch", "--machine", f"{new_label.__name__}:Shop", "--force")
    assert (refusal.exit_code, repr(drill.label) in refusal.output) == (1, True), refusal.output
    drill.switch(drill.under_label(STRICT, audit("orders")))
    drill.ends_well()


@pytest.mark.drill("member-halted", "replayed-with-new-code")
def test_a_fix_needs_one_deployment_also_if_the_last_run_has_not_reached_the_command(drill):
    drill.found(drill.release(STRICT, audit("itmes")), size=1)
    halt(drill)
    drill.advice("member-halted", f'label="{drill.label}"', "restart all members")
    index = drill.group.replicas["a"].status().applied_index
    drill.group.stop()
    drill.group.start(pause_at=index, wait=False)
    drill.advice("paused-on-request")
    applying = drill.group.replicas["a"].directory / "applying.json"
    drill.group.stop(crash=True)
    applying.unlink()  # it is not synced
    with capture_logs() as logs:
        drill.group.start(machines=(drill.under_label(STRICT, audit("orders")).Shop,), pause_at=0)
    drill.ends_well()
    assert "expected of a fix" in str(logs)
    drill.deploy(drill.release(STRICT, audit("items")))
    drill.ends_well()


@pytest.mark.drill(
    "label-differs", "switch-open", "FAILURES.md#if-you-no-longer-have-the-old-release"
)
@pytest.mark.parametrize("has_former_program", [True, False])
def test_the_last_former_member_crashes_in_a_rollout(drill, tmp_path, has_former_program):
    former = drill.release()
    drill.found(former)
    new = drill.release(("PRICE = 1", "PRICE = 100"))
    drill.roll("a", new)
    status = drill.raftyard("status", at="a")
    assert re.search(r"^a .* prepared$", status, re.MULTILINE), status
    assert re.search("^rollout .* 2 of 3 voters can apply commands", status, re.MULTILINE), status
    drill.add("b")
    drill.stop_load()
    drill.group.stop("b", "c", crash=True)
    drill.restart("b", new, wait=False)
    drill.advice("switch-open", "Start c", f"the program {drill.label!r}", "--rerun-from")
    drill.restart("c", new, wait=False)
    phrase = f"with the program {drill.label!r}"
    problem = drill.advice("label-differs", phrase, "Without that program")
    name, index = re.search(r"Start (\w) with.*--rerun-from (\d+)", problem.remedy).groups()
    if has_former_program:
        drill.restart(name, former, wait=False)
        drill.until(lambda: drill.group.replicas[name].report().label != drill.label)
        drill.roll(name, new)
    else:
        directory = drill.group.replicas[name].directory
        drill.group.stop()
        options = "--data-dir", directory, "--machine", f"{new.__name__}:Shop", "--uncommitted"
        backup = tmp_path / "backup"
        result = drill.invoke("backup", "extract", backup, *options, "--rerun-from", index)
        assert result.exit_code == 0, result.output
        drill.group.restore(backup, machines=(new.Shop,))
    drill.ends_well()
    assert (drill.shop().revenue() == len(drill.acknowledged) + 99) == has_former_program


def with_script(drill, release, names, exit_code):
    """Run ``raftyard switch`` with a script that restarts these members, and then exits."""
    started, ended = drill.directory / f"started-{names}", drill.directory / f"ended-{names}"
    script = f"touch {started}; until [ -e {ended} ]; do sleep 0.2; done; exit {exit_code}"

    def restart():
        try:
            drill.until(started.exists)
            drill.restart(names, release, wait=False)
        finally:
            ended.touch()

    with ThreadPoolExecutor(1) as threads:
        restarts = threads.submit(restart)
        options = "--machine", f"{release.__name__}:Shop", "--timeout", WAIT_S
        result = drill.invoke("switch", *options, "--", "sh", "-c", script)
        restarts.result()
    return result


@pytest.mark.drill("member-unreachable")
def test_a_script_ends_at_a_member_that_cannot_start(drill):
    drill.found(drill.release())
    new = drill.release(("PRICE = 1", "PRICE = 2"))
    drill.group.stop("b")
    drill.advice("member-unreachable")
    result = with_script(drill, new, "a", exit_code=1)
    assert (result.exit_code, "no answer from b" in result.output) == (4, True), result.output
    drill.add("c")
    result = with_script(drill, new, "ac", exit_code=0)
    assert result.exit_code == 0, result.output
    drill.restart("b", new)
    drill.ends_well()
