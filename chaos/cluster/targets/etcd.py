"""A real etcd as the target, for comparison.

Every etcd member publishes one peer URL for all other members, but here each source needs its own
link to it. So the URLs contain host names (``n2.chaos.test``), and each member runs in a mount
namespace whose /etc/hosts maps these names to the member's own links (127.77.SOURCE.TARGET). This
needs no network configuration: all of 127.0.0.0/8 is loopback.
"""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
from typing import Final

from chaos.cluster.hosts import host_name
from chaos.cluster.targets.base import Api, Launch, Layout, Target, TargetUnavailable
from consensus.runtime.net.addresses import split_address
from consensus.storage.durable import make_directory

PROGRAM: Final = "etcd"
COMMAND_TIMEOUT_S: Final = 5.0


@functools.cache
def namespace_command() -> tuple[str, ...] | None:
    """Return the ``unshare`` command for a private mount namespace, None if it is not allowed."""
    command = ["unshare", "--mount"]
    if os.geteuid() != 0:
        command.insert(1, "--map-root-user")
    try:
        subprocess.run(
            [*command, "true"],
            check=True,
            timeout=COMMAND_TIMEOUT_S,
            stdin=subprocess.DEVNULL,
            capture_output=True,
        )
    except OSError, subprocess.SubprocessError:
        return None
    return tuple(command)


class EtcdTarget(Target):
    """Members are ``etcd`` from PATH."""

    name = "etcd"
    engine = "etcd"
    api = Api.KV

    def check(self) -> None:
        if shutil.which(PROGRAM) is None:
            raise TargetUnavailable("etcd is not on PATH (Debian: apt-get install etcd-server)")
        if namespace_command() is None:
            raise TargetUnavailable(
                "etcd's peer links need a private mount namespace, and `unshare --mount` is not "
                "allowed here; run as root, or allow user namespaces"
            )

    def link_address(self, source: str, target: str, number: int, peer: str) -> str:
        target_number = int("".join(filter(str.isdigit, target)))
        return f"127.77.{number}.{target_number}:{split_address(peer)[1]}"

    def peer_url(self, member: str, layout: Layout) -> str:
        return f"http://{host_name(member)}:{split_address(layout.members[member].peer)[1]}"

    def launch(self, member: str, layout: Layout) -> Launch:
        # etcd does not sync the name of this directory, and relies on the file system's journal.
        make_directory(layout.data_directory(member) / "member")
        options = (*self.etcd_options(member, layout), "--logger", "zap")
        prefix = () if layout.members[member].on_host else _with_hosts(member, layout)
        return Launch((*prefix, PROGRAM, *options))

    def version(self) -> str:
        try:
            text = subprocess.run(
                [PROGRAM, "--version"], capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S
            ).stdout
        except OSError, subprocess.SubprocessError:
            return "unknown"
        return text.partition("\n")[0].rpartition(" ")[2]


def _with_hosts(member: str, layout: Layout) -> tuple[str, ...]:
    """Return the command prefix that maps host names to the member's own links."""
    lines = ["127.0.0.1 localhost", f"127.0.0.1 {host_name(member)}"]
    lines += [
        f"{split_address(address)[0]} {host_name(target)}"
        for (source, target), address in layout.dial.items()
        if source == member
    ]
    hosts = layout.directory / f"hosts-{member}"
    hosts.write_text("\n".join(lines) + "\n", encoding="ascii")
    script = 'mount --bind "$0" /etc/hosts && exec "$@"'
    return (*(namespace_command() or ()), "sh", "-c", script, str(hosts))
