"""The help text of ``kvstore``: examples, then all flags by group."""

from __future__ import annotations

from typing import Final

from kvstore.flags.definitions import (
    CLUSTERING,
    DISCOVERY,
    FLAGS,
    LOGGING,
    MEMBER,
    OLD_NAMES,
    RAFTYARD,
    SECURITY,
    USED,
    Support,
)

INTRO: Final = """\
kvstore - an etcd v3 compatible key-value server

One server for development, on localhost:2379, data in ./default.etcd:

  kvstore

Then, with any etcd client:

  kvctl put greeting hello        (or: etcdctl put greeting hello)
  kvctl get greeting

Three servers, one command each, on machines 10.0.1.10, .11 and .12 (only --name and the
addresses differ):

  kvstore --name infra0 \\
    --listen-peer-urls http://10.0.1.10:2380 --initial-advertise-peer-urls http://10.0.1.10:2380 \\
    --listen-client-urls http://10.0.1.10:2379,http://127.0.0.1:2379 \\
    --advertise-client-urls http://10.0.1.10:2379 \\
    --initial-cluster infra0=http://10.0.1.10:2380,infra1=http://10.0.1.11:2380,\
infra2=http://10.0.1.12:2380 \\
    --initial-cluster-state new

To change the engine of a cluster, see `kvstore convert --help`.

kvstore takes the same flags as etcd, with one dash or two, as `--flag value` or `--flag=value`.
You can also set each one as an environment variable (--data-dir is ETCD_DATA_DIR), but flags take
precedence. With --config-file FILE (YAML with the same names), other flags and environment
variables are ignored.
"""

CONVERT_HELP: Final = """\
Usage: kvstore convert --to native FLAGS

Converts the data directory of a stopped member from --engine pysyncobj, and keeps the old log.
Stop all members, convert each directory, and start all members with --engine native.

FLAGS are those with which the member was started: --data-dir, --name,
--initial-cluster, --initial-advertise-peer-urls and --initial-cluster-token.

You can also change the engine, in either direction, by restoring a snapshot:

  kvctl snapshot save FILE
  kvctl snapshot restore FILE --engine ENGINE FLAGS      (with a new --data-dir)
"""

OUTRO: Final = """\
All other flags of etcd are accepted, with a warning that says why they have no effect.

Exit status: 0 stopped on request, 1 invalid setting or failure, 2 invalid command line.
"""


def help_text() -> str:
    """Return the help text."""
    parts = [INTRO]
    for group in (RAFTYARD, MEMBER, CLUSTERING, DISCOVERY, SECURITY, LOGGING):
        lines = [f"{group}:"]
        for flag in USED:
            if flag.group != group or not flag.help:
                continue
            default = f" [{flag.default}]" if flag.default not in ("", False) else ""
            lines.append(f"  --{flag.name}\n        {flag.help}{default}")
        parts.append("\n".join(lines) + "\n")
    ignored = sorted(name for name, flag in FLAGS.items() if flag.support is Support.NO_EFFECT)
    parts.append(f"Accepted without effect:\n{_wrap(ignored)}")
    older = sorted(flag.name for flag in USED if flag.name in OLD_NAMES)
    parts.append(f"Older names of the flags above:\n{_wrap(older)}")
    return "\n".join([*parts, OUTRO])


def _wrap(names: list[str]) -> str:
    lines, line = [], " "
    for name in names:
        if len(line) + len(name) > 96:
            lines.append(line)
            line = " "
        line += f" {name}"
    return "\n".join([*lines, line]) + "\n"
