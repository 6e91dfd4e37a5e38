"""Shows the status of a cluster, and changes its members, leader or code version."""

from __future__ import annotations

import argparse
import os
import ssl
import sys
from collections.abc import Sequence
from typing import Any

from consensus.runtime.security.trust import StandardContext
from consensus.syncobj.errors import SyncObjException
from consensus.syncobj.node import TCPNode
from consensus.syncobj.utility import TcpUtility, UtilityException


def checkCorrectAddress(address: str) -> bool:
    """Whether an address has the form "host:port"."""
    try:
        TCPNode(address)
    except ValueError:
        return False
    return True


def create_parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    parser = argparse.ArgumentParser(prog="syncobj_admin", description=__doc__)
    add = parser.add_argument
    add("-conn", metavar="HOST:PORT", help="the member to ask")
    add("-pass", dest="password", help="the cluster's password (default: $SYNCOBJ_PASSWORD)")
    add("-cacert", metavar="FILE", help="the certificate authority, instead of a password")
    add("-cert", metavar="FILE", help="this client's certificate")
    add("-key", metavar="FILE", help="the key of that certificate")
    add("-status", action="store_true", help="show the member's status")
    add("-add", metavar="HOST:PORT", help="add a member")
    add("-remove", metavar="HOST:PORT", help="remove a member")
    add("-set_version", metavar="N", type=int, help="set the code version")
    add(
        "-transfer", metavar="HOST:PORT", nargs="?", const="", help="make another member the leader"
    )
    return parser


def _command(options: argparse.Namespace) -> list[Any]:
    if not checkCorrectAddress(options.conn):
        raise UtilityException("invalid address to connect")
    if options.status:
        return ["status"]
    for name in ("add", "remove", "set_version", "transfer"):
        if (value := getattr(options, name)) is not None:
            if name in ("add", "remove") and not checkCorrectAddress(value):
                raise UtilityException(f"invalid address to command {name}")
            return [name, value]
    raise UtilityException("invalid command")


def _utility(options: argparse.Namespace) -> TcpUtility:
    if not options.cert:
        return TcpUtility(options.password or os.environ.get("SYNCOBJ_PASSWORD"))
    if not options.cacert:
        raise UtilityException("-cert needs -cacert")
    try:
        context = StandardContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(options.cacert)
        context.load_cert_chain(options.cert, options.key)
    except OSError as error:
        raise UtilityException(f"cannot load -cacert, -cert or -key: {error}") from error
    return TcpUtility(options.password, tlsClientContext=context)


def _execute(args: Sequence[str] | None) -> tuple[str, bool]:
    """Return the text to print, and whether the command succeeded."""
    options = create_parser().parse_args(args)
    try:
        answer = _utility(options).executeCommand(options.conn, _command(options))
    except (UtilityException, SyncObjException, ImportError) as error:
        return str(error), False
    if isinstance(answer, dict):
        return "\n".join(f"{name}: {answer[name]}" for name in sorted(answer)), True
    return str(answer), str(answer).startswith("SUCCESS")


def executeAdminCommand(args: Sequence[str]) -> str:
    """Run the command with these arguments, and return its output."""
    return _execute(args)[0]


def main(args: Sequence[str] | None = None) -> int:
    """Run the command, and return its exit status."""
    text, succeeded = _execute(args)
    print(text)
    return 0 if succeeded else 1


if __name__ == "__main__":
    sys.exit(main())
