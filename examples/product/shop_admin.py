"""The commands that the product's installer runs."""

import argparse
import os
import sys
from pathlib import Path

from shop import Shop

from consensus import ConsensusError, Replica, check_release
from statemachines import Locks


def main() -> None:
    parser = argparse.ArgumentParser()
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("check").add_argument("backup")
    create = commands.add_parser("create")
    create.add_argument("address")
    create.add_argument("--join")
    create.add_argument("--restore")
    create.add_argument("--replace-lost", action="store_true")
    options = vars(parser.parse_args())
    try:
        if options.pop("command") == "check":
            print(*check_release([Shop(), Locks()], options["backup"]), sep="\n")
        else:
            data = Path(os.environ["SHOP_HOME"], "data")
            Replica.create(data, secret=os.environ["SHOP_SECRET"], **options)
    except ConsensusError as error:
        sys.exit(str(error))
