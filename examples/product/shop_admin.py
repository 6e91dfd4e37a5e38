"""The commands that the product's installer runs."""

import argparse
import os
import sys
from pathlib import Path

from shop import Shop

from consensus import ConsensusError, Replica, check_release
from statemachines import Locks


def data_directory() -> Path:
    return Path(os.environ["SHOP_HOME"], "data")


def check(against: Path, accept_warnings: bool) -> None:
    warnings = check_release([Shop(), Locks()], against)  # raises an exception for errors
    for warning in warnings:
        print(f"warning: {warning}", file=sys.stderr)
    if warnings and not accept_warnings:
        sys.exit("Resolve these warnings before you upgrade, or pass --accept-warnings.")


def main() -> None:
    parser = argparse.ArgumentParser()
    commands = parser.add_subparsers(dest="command", required=True)
    checker = commands.add_parser("check")
    checker.add_argument("backup", nargs="?", type=Path, help="default: the stopped server's data")
    checker.add_argument("--accept-warnings", action="store_true")
    create = commands.add_parser("create")
    create.add_argument("address")
    create.add_argument("--join")
    create.add_argument("--restore")
    create.add_argument("--replace-lost", action="store_true")
    options = vars(parser.parse_args())
    try:
        if options.pop("command") == "check":
            check(options["backup"] or data_directory(), options["accept_warnings"])
        else:
            Replica.create(data_directory(), secret=os.environ["SHOP_SECRET"], **options)
    except ConsensusError as error:
        sys.exit(str(error))
