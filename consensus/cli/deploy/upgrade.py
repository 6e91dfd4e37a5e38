"""``raftyard upgrade``: move one host of a product to a new release, or leave it on the old one."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NoReturn

import click
import httpx

from consensus.cli.common import client_options, connector, fail
from consensus.cli.deploy.installation import Installation, link
from consensus.cli.deploy.upgrade_lock import why_not_locked
from consensus.cli.deploy.upgrade_rules import (
    ServerView,
    why_needed,
    why_not_recovered,
    why_not_stop,
)
from consensus.client.client import SyncClient
from consensus.errors import ConfigError, ReadFailed
from consensus.problems import Code
from consensus.storage.directory import stored_identity

POLL_S: Final = 1.0
HARMLESS: Final = ("broken-clients", "outside-label", "unusable-index", "unused-migration")
"""The check's warnings that are for the vendor. Any other needs an operator's decision."""


@click.command()
@click.argument("machines", metavar="[NAME=]MODULE:MACHINE...", nargs=-1, required=True)
@click.option("--unit", required=True, help="The systemd unit of the server.")
@click.option(
    "--data-dir", type=click.Path(path_type=Path), required=True, help="The member's directory."
)
@click.option(
    "--probe",
    metavar="URL",
    required=True,
    help="The web application's /health/ready on this host.",
)
@click.option(
    "--accept", metavar="CODE", multiple=True, help="Continue despite this warning of the check."
)
@click.option(
    "--wait", default=600.0, show_default=True, help="Time limit of each wait in seconds."
)
@client_options
def upgrade(
    machines: tuple[str, ...],
    unit: str,
    data_dir: Path,
    probe: str,
    accept: tuple[str, ...],
    wait: float,
    **options: Any,
) -> None:
    """Upgrade this host's server, which embeds a member.

    Install the new release in a virtual environment such as /opt/shop/2, next to the link
    /opt/shop/current that the unit runs. Then run that environment's raftyard command as root, with
    all state machines, and with this host's client address as --endpoints.

    The command waits until the group can spare the server, stops it, checks the data, changes the
    link, and waits until the server is ready. If the new release fails, it starts the old one
    again. You can repeat the command after any interruption. If the group has the state machine
    Locks, hosts that run the command at the same time take turns.
    """
    if "," in options["endpoints"]:
        raise click.UsageError("--endpoints must have only the member of this host.")
    if not probe.startswith(("http://", "https://")):
        raise click.UsageError("--probe must be a URL, such as http://127.0.0.1:8080/health/ready")
    host = Installation(unit, data_dir)
    host.take_over()
    try:
        with connector(SyncClient, options)() as client:
            HostUpgrade(host, client, machines, probe, wait).run(accept)
    except KeyboardInterrupt:
        host.start()
        fail("the upgrade was interrupted. Run it again")
    except OSError as error:
        fail(f"{error}. Fix that, and run the upgrade again")


class _ServerFailed(Exception):
    """The server has exited, or the group has rejected its release."""


def _say(text: str) -> None:
    with contextlib.suppress(OSError):  # the terminal may be gone
        os.write(1, os.fsencode(f"{text}\n"))


class HostUpgrade:
    """The steps of one run. Each of them may have been done by an earlier run."""

    def __init__(
        self,
        host: Installation,
        client: SyncClient,
        machines: Sequence[str],
        probe: str,
        wait_s: float,
    ) -> None:
        self._host = host
        self._client = client
        self._machines = machines
        self._probe = probe
        self._wait_s = wait_s
        identity = stored_identity(host.data)
        if identity is None:
            raise ConfigError(f"{host.data} has no member. Check --data-dir")
        self._member = identity.member
        done = host.run_as_server("label", *machines)
        if done.returncode:
            raise ConfigError(f"the new release cannot be loaded:\n{done.stderr.rstrip()}")
        self._label = done.stdout.splitlines()[-1]

    def run(self, accepted: Sequence[str]) -> None:
        host = self._host
        host.start()
        if host.current.resolve() != host.release:
            self._replace_old_release([*HARMLESS, *accepted])
        try:
            self._wait(self._why_not_ready)
        except _ServerFailed as error:
            _say(f"{error} `journalctl --unit {host.unit}` shows why.")
            self._go_back()
        host.previous.unlink(missing_ok=True)
        _say(f"This server runs {host.release}, and is ready. You can upgrade the next server.")

    def _replace_old_release(self, accepted: list[str]) -> None:
        host = self._host
        with contextlib.suppress(_ServerFailed):  # a server that cannot run is safe to stop
            view = self._wait(lambda it: why_not_stop(it) or why_not_locked(self._client, it))
            if view.has_outage_anyway:
                _say("With fewer than three servers, the service is down meanwhile.")
            if view.others_run_another_release:  # it gets their state, and needs no replay
                accepted = [*accepted, "unsaved-with-peers"]
        with host.stopped():
            flags = "--strict", f"--against={host.data}", *(f"--accept={it}" for it in accepted)
            done = host.run_as_server("check", *self._machines, *flags)
            _say((done.stderr + done.stdout).rstrip())
            if done.returncode == 0:
                link(host.previous, host.current.resolve())
                link(host.current, host.release)
                return
        _say("The check has failed, so this server keeps the old release.")
        self._old_release_runs()
        fail("the upgrade has failed")

    def _why_not_ready(self, view: ServerView) -> str:
        if any(problem.code is Code.ROLLOUT_FAILED for problem in view.health.problems):
            raise _ServerFailed("The group has rejected the new release.")
        if not view.health.ready:
            return "the new release is not ready"
        if view.label and view.label != self._label:  # somebody has changed the link by hand
            raise ConfigError(
                f"the server still runs the release with the label {view.label}. Point "
                f"{self._host.current} to that release, and try again"
            )
        try:  # the member is ready before the application has started, which can still fail
            httpx.get(self._probe, trust_env=False).raise_for_status()
        except httpx.HTTPError, httpx.InvalidURL:
            return f"{self._probe} does not succeed"
        return ""

    def _go_back(self) -> NoReturn:
        host = self._host
        if host.previous.is_symlink():
            with contextlib.suppress(_ServerFailed):  # a rejected release votes until it exits
                self._wait(why_needed)
            with host.stopped():
                link(host.current, host.previous.resolve())
            if not self._old_release_runs():
                with host.stopped():
                    link(host.current, host.release)
                fail(
                    "neither release works. This server keeps the new one, which may have migrated "
                    "the data. Fix the cause or install a corrected release, and run the upgrade "
                    "again"
                )
            host.previous.unlink()
        fail("the upgrade has failed")

    def _old_release_runs(self) -> bool:
        """Wait for the old release to start, and report the outcome."""
        old = self._host.current.resolve()
        try:
            serves = self._wait(why_not_recovered).health.serving
        except _ServerFailed:
            _say(f"{old} cannot start, so this server is down.")
            return False
        outcome = "serves" if serves else "cannot serve, because the group runs another release"
        _say(f"Started {old} again. It {outcome}.")
        return True

    def _wait(self, obstacle_in: Callable[[ServerView], str]) -> ServerView:
        """Return the server's first view without an obstacle."""
        ends_s, printed = time.monotonic() + self._wait_s, ""
        while self._host.is_active():
            try:
                view = self._view()
            except ReadFailed as error:
                obstacle = str(error)
            else:
                if not (obstacle := obstacle_in(view)):
                    return view
            if time.monotonic() >= ends_s:
                fail(
                    f"gave up, because {obstacle}. Resolve the problems that `raftyard status` "
                    "lists, and run the upgrade again"
                )
            if obstacle != printed:
                _say(f"Waiting, because {obstacle}.")
                printed = obstacle
            time.sleep(POLL_S)
        raise _ServerFailed("The server has exited.")

    def _view(self) -> ServerView:
        (health,) = self._client.health().values()
        report = self._client.report()
        if report.reporter != self._member:
            raise ConfigError(
                f"--endpoints leads to {report.reporter}, but this host has {self._member}. Pass "
                "this host's client address"
            )
        return ServerView(health, report)
