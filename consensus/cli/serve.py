"""``raftyard serve``. Flags that exist in etcd have the same names and meaning."""

from __future__ import annotations

import contextlib
import gc
import ssl
from pathlib import Path
from typing import Any, Final, get_args

import attrs
import click

from consensus.cli.common import DEFAULT_CLIENT_URL, fail
from consensus.cli.flags import (
    client_addresses,
    duration_s,
    load_certificates,
    member_settings,
    metrics_addresses,
)
from consensus.cli.secret_files import read_accepted_secret, read_secret
from consensus.hosting.backups import create_schedule
from consensus.hosting.ports.port import ClientPort, MetricsPort
from consensus.hosting.process import run_process
from consensus.hosting.program.loading import cluster_token, load_engine_factory, load_machine
from consensus.hosting.provider import create_provider
from consensus.hosting.runner import Runner
from consensus.hosting.start.accepted_secret import AcceptedSecret
from consensus.runtime.logoutput import open_standard_streams
from consensus.runtime.net import descriptors
from consensus.runtime.security.credentials import context_of_client_port
from consensus.runtime.serverlog import LEVELS, ServerLog
from consensus.runtime.system.loops import run_server
from consensus.runtime.timeouts import TRIAL_TIMEOUT_S
from consensus.settings import EngineName, data_directory

DEFAULT_PEER_URL: Final = "http://localhost:2380"
YOUNG_OBJECTS_MAX: Final = 50_000
"""With Python's default, the objects of pending calls grow old, and cause scans of the state."""


@click.command()
@click.argument("machine", metavar="MODULE:MACHINE")
@click.option("--name", default="default", show_default=True, help="This member's name.")
@click.option("--data-dir", type=click.Path(path_type=Path), help="Default: NAME.raftyard.")
@click.option("--listen-peer-urls", default=DEFAULT_PEER_URL, show_default=True)
@click.option("--listen-client-urls", default=DEFAULT_CLIENT_URL, show_default=True)
@click.option("--listen-metrics-urls", default="", help="Serve only health and metrics there.")
@click.option(
    "--initial-cluster",
    default="",
    help="All members: name=http://host:port,... (or https:// for all)",
)
@click.option(
    "--initial-cluster-state",
    type=click.Choice(["new", "existing"]),
    default="new",
    show_default=True,
    help="existing: join a running group (see `raftyard member add`).",
)
@click.option(
    "--initial-cluster-token",
    metavar="TEXT",
    help="Members with another token are refused.  [default: the name of the machine]",
)
@click.option(
    "--join", default="", metavar="PEER_URL", help="Join the group of this running member."
)
@click.option(
    "--replace-lost",
    is_flag=True,
    help="With --join: replace a silent member that has this address, at most once a day.",
)
@click.option(
    "--restore", type=click.Path(path_type=Path), help="Begin a new group with this backup."
)
@click.option("--backup-dir", metavar="PATH", help="Save backups there, at an interval.")
@click.option(
    "--backup-interval",
    metavar="TIME",
    help="Time between these backups, such as 90s, 15m, 6h or 1d.  [default: 1h]",
)
@click.option("--backup-keep", type=int, help="How many of these backups stay.  [default: 24]")
@click.option(
    "--force-new-cluster",
    is_flag=True,
    help="Continue as the only member after the loss of the majority. Acts at one start.",
)
@click.option(
    "--no-bootstrap",
    is_flag=True,
    help="Never found a group: refuse an empty data directory, unless the member joins.",
)
@click.option(
    "--secret-file",
    metavar="PATH",
    envvar="RAFTYARD_SECRET_FILE",
    help="Protects the peer and client ports.  [default: the value of RAFTYARD_SECRET]",
)
@click.option(
    "--accepted-secret-file",
    metavar="PATH",
    envvar="RAFTYARD_ACCEPTED_SECRET_FILE",
    help="A second secret to accept while the group changes its secret.  "
    "[default: the value of RAFTYARD_ACCEPTED_SECRET]",
)
@click.option("--checking", is_flag=True, help="Report calls that break the rules. For tests.")
@click.option(
    "--engine",
    metavar="[native|pysyncobj|local|MODULE:NAME]",
    default="native",
    show_default=True,
    help="pysyncobj does not sync to disk. local is one member in memory. MODULE:NAME "
    "creates an engine of another package.",
)
@click.option("--election-timeout", default=1000, show_default=True, help="Milliseconds.")
@click.option("--heartbeat-interval", default=100, show_default=True, help="Milliseconds.")
@click.option(
    "--leader-priority",
    type=int,
    help="The leadership moves to the voter with the highest number, up to 1000.  [default: 0]",
)
@click.option(
    "--snapshot-count", default=10_000, show_default=True, help="Commands between snapshots."
)
@click.option(
    "--history-snapshots",
    type=click.IntRange(min=0),
    help="Earlier snapshots that stay on disk, with the log since then.  [default: 1]",
)
@click.option(
    "--max-learners",
    type=click.IntRange(min=1),
    help="Learners of the group, including members that are joining.  [default: no limit]",
)
@click.option(
    "--max-command-bytes",
    type=click.IntRange(min=1),
    help="Length of the longest command; a client sends at most about 60 MiB. Raise "
    "--election-timeout with it.  [default: 16 MiB]",
)
@click.option(
    "--max-log-bytes",
    type=click.IntRange(min=0),
    help="Size of the log at which a snapshot is written; 0 for no limit.  [default: 64 MiB]",
)
@click.option(
    "--peer-password-file", type=click.Path(path_type=Path), help="For --engine pysyncobj."
)
@click.option("--cert-file", metavar="PATH", help="Certificate for https:// client URLs.")
@click.option("--key-file", metavar="PATH", help="Its private key.")
@click.option("--trusted-ca-file", metavar="PATH", help="CA of the clients' certificates.")
@click.option(
    "--client-cert-auth",
    is_flag=True,
    help="Refuse clients without a trusted certificate (implied by --trusted-ca-file).",
)
@click.option("--peer-cert-file", metavar="PATH", help="This member's certificate: https:// peers.")
@click.option("--peer-key-file", metavar="PATH", help="Its private key.")
@click.option("--peer-trusted-ca-file", metavar="PATH", help="CA of the members' certificates.")
@click.option(
    "--peer-client-cert-auth",
    is_flag=True,
    help="Refuse members without a trusted certificate (implied by --peer-trusted-ca-file).",
)
@click.option(
    "--skip-call",
    metavar="NAME",
    multiple=True,
    help="Skip logged calls of this command if the machine does not know it. "
    "Set it on all members.",
)
@click.option(
    "--pause-at",
    metavar="INDEX",
    type=click.IntRange(min=0),
    default=0,
    help="Apply no command from this index on, to read or back up the state before it.",
)
@click.option(
    "--trial-timeout",
    metavar="SECONDS",
    type=click.FloatRange(min=0),
    default=TRIAL_TIMEOUT_S,
    show_default=True,
    help="Limit for each trial of the migrations, before or during a switch; 0 omits them.",
)
@click.option(
    "--log-level",
    type=click.Choice(list(LEVELS), case_sensitive=False),
    default="info",
    show_default=True,
    help="The lowest level that is logged.",
)
@click.option(
    "--log-format",
    type=click.Choice(["console", "json", "auto"]),
    default="console",
    show_default=True,
    help="auto: console on a terminal, and otherwise json.",
)
def serve(machine: str, data_dir: Path | None, **options: Any) -> None:
    """Run one member of a group that replicates a state machine.

    MODULE:MACHINE is a class or function that creates the machine. It is called without arguments,
    or with `directory` if it has that parameter. Clients use HTTP: POST /propose, POST /query, GET
    /status.

    Under systemd, a member with auto_switch and a new label finishes its start when the next member
    may stop. It exits with 1 if its check or its trial fails.
    """
    flags = {name.replace("_", "-"): value for name, value in options.items()}
    directory = data_dir or Path(f"{flags['name']}.raftyard")
    if data_dir is None and not directory.exists():
        # A Replica and a restore replace characters such as ":" in the name.
        other = data_directory(flags["name"], None)
        directory = other if other.exists() else directory

    async def run() -> str:
        flags["secret"] = read_secret(flags["secret-file"])
        clients, certificates = client_addresses(flags), load_certificates(flags)
        interval_s = duration_s(flags["backup-interval"], "--backup-interval")
        backups = create_schedule(flags["backup-dir"], interval_s, flags["backup-keep"], directory)
        with server_log.loading_program():
            loaded = load_machine(machine, directory / "machine")
        settings = member_settings(flags, directory, certificates, cluster_token(machine, loaded))
        if flags["engine"] not in get_args(EngineName):
            settings = attrs.evolve(settings, engine=load_engine_factory(flags["engine"]))
        second_secret = read_accepted_secret(flags["accepted-secret-file"])
        accepted = AcceptedSecret(settings, second_secret) if second_secret else None
        runner = Runner(
            loaded,
            create_provider(accepted.settings if accepted else settings),
            skip_calls=flags["skip-call"],
            pause_at=flags["pause-at"],
            checking=flags["checking"],
            backups=backups,
            trial_timeout_s=flags["trial-timeout"],
            certificates=certificates,
            accepted_secret=accepted,
        )
        tls: ssl.SSLContext | None = certificates.clients
        if tls is None and settings.secret is not None:
            tls = accepted.client_tls if accepted else context_of_client_port(settings.secret)
        runner.ports.append(ClientPort(runner, clients, tls))
        runner.ports.append(MetricsPort(runner, metrics_addresses(flags)))
        return await run_process(runner, clients)

    gc.set_threshold(YOUNG_OBJECTS_MAX)  # before the import of the program, which may change it
    open_standard_streams()
    server_log = ServerLog(flags["log-level"], flags["log-format"])
    descriptors.raise_fd_limit()
    with contextlib.closing(server_log):
        reason = run_server(run())
    if reason:
        fail(f"stopped: {reason}")
