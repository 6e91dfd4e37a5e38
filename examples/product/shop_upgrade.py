"""Upgrades this host's server to the release that contains this script.

Each release is installed in a directory such as ``/opt/shop/2``, and ``shop.service`` runs the one
that ``/opt/shop/current`` links to. The link ``previous`` exists only during an upgrade. So you can
interrupt the script at any point, and run it again. It continues if its terminal is lost.
"""

import fcntl
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from importlib.metadata import version
from pathlib import Path
from typing import Any, NoReturn

POLL_S = 1


class ServerFailed(Exception):
    """The server has exited, or the group has rejected its release."""


def say(text: str) -> None:
    with suppress(OSError):  # the terminal may be gone
        os.write(1, os.fsencode(f"{text}\n"))


def systemctl(action: str) -> None:
    if subprocess.call(["systemctl", action, "shop"]):
        sys.exit(f"`systemctl {action} shop` failed. Fix the cause, and run the upgrade again.")


def link(path: Path, release: Path) -> None:
    """Replace a link atomically and durably."""
    temporary = path.with_name("next")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(release)
    temporary.replace(path)
    directory = os.open(path.parent, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def voters_in(report: Any) -> list[Any]:
    return [member for member in report["members"] if member["role"] != "learner"]


def others_run_another_release(report: Any) -> bool:
    """Return whether the group applies commands with another release than this server's."""
    labels = {it["name"]: it["details"]["label"] for it in report["members"] if it["details"]}
    applying = {labels.get(voter["name"]) for voter in voters_in(report) if voter["available"]}
    return report["label"] in applying - {labels.get(report["reporter"])}


def can_vote(voter: Any) -> bool:
    """Unlike in ``tolerated_failures``, a server counts while it waits with the new release."""
    codes = [problem["code"] for problem in (voter["details"] or {}).get("problems", [])]
    is_impaired = voter["refusal"] or voter.get("problem") or "member-slow" in codes
    return bool(voter["reachable"]) and not is_impaired


def why_not_recovered(diagnosis: Any) -> str:
    """After a crash, only the old release may replay the log. It has done so once it serves."""
    if diagnosis["health"]["serving"] or others_run_another_release(diagnosis["report"]):
        return ""
    return "this server does not serve"


def why_not_stop(diagnosis: Any) -> str:
    """Return why the old release must keep running, or an empty string."""
    report = diagnosis["report"]
    if report["next_label"] is not None:
        return "the group is switching to another release"
    return why_not_recovered(diagnosis) or why_needed(diagnosis)


def why_needed(diagnosis: Any) -> str:
    """Return why the group needs this server's vote, or an empty string."""
    report = diagnosis["report"]
    voters = voters_in(report)
    others = [voter for voter in voters if voter["name"] != report["reporter"]]
    missing = [voter["address"] for voter in others if not can_vote(voter)]
    if len(voters) >= 3 and len(others) - len(missing) <= len(voters) // 2:
        return f"without {', '.join(missing)}, stopping this server would cause an outage"
    return ""


def why_not_ready(diagnosis: Any) -> str:
    health, running = diagnosis["health"], diagnosis["versions"]["shop"]
    if running != version("shop"):  # for example, somebody has changed the link by hand
        sys.exit(f"The server still runs version {running}. Point `current` to it, and try again.")
    if any(problem["code"] == "rollout-failed" for problem in health["problems"]):
        raise ServerFailed("The group has rejected the new release.")
    return "" if health["ready"] else "the new release is not ready"


class Upgrade:
    def __init__(self, web_address: str, password: str, data: Path, timeout_s: float) -> None:
        self.web_address, self.password = web_address, password
        self.data, self.timeout_s = data, timeout_s
        self.admin = Path(sys.argv[0]).absolute()
        self.release = self.admin.parents[1].resolve()
        self.current = self.release.with_name("current")
        self.previous = self.release.with_name("previous")

    def run(self, accepted: list[str]) -> None:
        if not self.current.is_symlink():
            sys.exit(f"{self.current} is not a link. Install the new release next to that link.")
        try:  # the lock lasts until this process exits
            fcntl.flock(os.open(self.release.parent, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit("Another upgrade is running on this host.")
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # child processes inherit this
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            self.upgrade(accepted)
        except KeyboardInterrupt:
            systemctl("start")
            sys.exit("The upgrade was interrupted. Run it again.")

    def upgrade(self, accepted: list[str]) -> None:
        if self.current.resolve() != self.release:
            self.replace_old_release(accepted)
        systemctl("start")
        try:
            self.wait(why_not_ready)
        except ServerFailed as error:
            say(f"{error} `journalctl --unit shop` shows why.")
            self.go_back()
        self.previous.unlink(missing_ok=True)
        say(f"This server runs {self.release}, and is ready. You can upgrade the next server.")

    def replace_old_release(self, accepted: list[str]) -> None:
        systemctl("start")
        with suppress(ServerFailed):  # a server that cannot run is safe to stop
            report = self.wait(lambda it: why_not_stop(it) or self.why_not_locked(it))["report"]
            if len(voters_in(report)) < 3:
                say("With fewer than three servers, the shop is down meanwhile.")
            if others_run_another_release(report):  # it gets their state, and needs no replay
                accepted = [*accepted, "unsaved-with-peers"]
        try:
            systemctl("stop")
            if has_passed := self.passes_check(accepted):
                link(self.previous, self.current.resolve())
                link(self.current, self.release)
        finally:
            systemctl("start")
        if not has_passed:
            say("The check has failed, so this server keeps the old release.")
            self.old_release_runs()
            sys.exit(1)

    def why_not_locked(self, diagnosis: Any) -> str:
        """Take the group's upgrade lock, or two scripts could each count on the other's server."""
        if len(voters_in(diagnosis["report"])) < 3 or not diagnosis["health"]["serving"]:
            return ""  # an outage is unavoidable, or this server cannot send commands
        # A release from before the lock was introduced does not have the route.
        is_held = self.request("POST", "/admin/upgrade-lock", if_missing=True)
        if is_held is None:
            return "the upgrade lock is unavailable"
        return "" if is_held else "another server is being upgraded"

    def passes_check(self, accepted: list[str]) -> bool:
        """Run the check as the server's user, so that no migration runs as root."""
        owner = self.data.stat()
        command = [str(self.admin), "check", *(f"--accept={code}" for code in accepted)]
        groups: list[int] | None = [] if os.geteuid() == 0 else None
        done = subprocess.run(
            command,
            cwd=self.data,
            user=owner.st_uid,
            group=owner.st_gid,
            extra_groups=groups,
            stdout=subprocess.PIPE,  # printing to a lost terminal would fail the check
            stderr=subprocess.STDOUT,
        )
        if done.stdout:
            say(os.fsdecode(done.stdout).rstrip())
        return done.returncode == 0

    def go_back(self) -> NoReturn:
        if not self.previous.is_symlink():
            sys.exit(1)
        with suppress(ServerFailed):  # a rejected release still votes, unless it has exited
            self.wait(why_needed)
        self.restart_with(self.previous.resolve())
        if self.old_release_runs():
            self.previous.unlink()
            sys.exit(1)
        self.restart_with(self.release)
        sys.exit(
            "Neither release works. This server keeps the new one, which may have migrated the "
            "data. Fix the cause or install a corrected release, and run the upgrade again."
        )

    def restart_with(self, release: Path) -> None:
        try:
            systemctl("stop")
            link(self.current, release)
        finally:
            systemctl("start")

    def old_release_runs(self) -> bool:
        """Wait for the old release to start, and report the outcome."""
        old = self.current.resolve()
        try:
            serves = self.wait(why_not_recovered)["health"]["serving"]
        except ServerFailed:
            say(f"{old} cannot start, so this server is down.")
            return False
        outcome = "serves" if serves else "cannot serve, because the group runs another release"
        say(f"Started {old} again. It {outcome}.")
        return True

    def wait(self, obstacle_in: Callable[[Any], str]) -> Any:
        """Return the server's first diagnosis without an obstacle."""
        ends_s, printed = time.monotonic() + self.timeout_s, ""
        while True:
            if subprocess.call(["systemctl", "is-active", "--quiet", "shop"]):
                raise ServerFailed("The server has exited.")
            diagnosis = self.request("GET", "/admin/diagnosis")
            obstacle = obstacle_in(diagnosis) if diagnosis else "the server does not answer"
            if not obstacle:
                return diagnosis
            if time.monotonic() >= ends_s:
                advice = f"Gave up, because {obstacle}. Fix that, and run the upgrade again."
                sys.exit("\n".join([*(self.request("GET", "/health/ready") or []), advice]))
            if obstacle != printed:
                say(f"Waiting, because {obstacle}.")
                printed = obstacle
            time.sleep(POLL_S)

    def request(self, method: str, path: str, if_missing: Any = None) -> Any:
        """Return the server's answer, or None if there is none."""
        connection = HTTPConnection(self.web_address, timeout=30)
        with suppress(OSError, HTTPException), closing(connection):
            connection.request(method, path, headers={"Password": self.password.encode()})
            answer = connection.getresponse()
            if answer.status == 403:
                sys.exit("The server has rejected SHOP_PASSWORD. Load the settings of this host.")
            if answer.status == 404:
                return if_missing
            if answer.status == 200 or path.startswith("/health/"):  # a probe fails with a list
                return json.load(answer)
        return None
