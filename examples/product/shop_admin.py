"""The commands that the product's installer runs."""

import argparse
import os
import sys
from pathlib import Path

from shop import Shop
from shop_upgrade import Upgrade

from consensus import ConsensusError, Replica, check_release
from statemachines import Locks

HARMLESS = ["broken-clients", "outside-label", "unusable-index", "unused-migration"]


def setting(name: str) -> str:
    return os.environ.get(name) or sys.exit(f"Set the environment variable {name}.")


def check(against: Path, accepted: list[str]) -> None:
    findings = check_release([Shop(), Locks()], against)  # raises an exception for errors
    for each in findings:
        print(f"{each.severity} {each.code}: {each}", file=sys.stderr)
    if any(each.severity != "warning" or each.code not in HARMLESS + accepted for each in findings):
        sys.exit("Resolve these findings before you upgrade, or pass --accept CODE for a warning.")


def main() -> None:
    parser = argparse.ArgumentParser()
    commands = parser.add_subparsers(dest="command", required=True)
    create, checker, upgrade = map(commands.add_parser, ["create", "check", "upgrade"])
    create.add_argument("address")
    create.add_argument("--join")
    create.add_argument("--restore")
    create.add_argument("--replace-lost", action="store_true")
    checker.add_argument("backup", nargs="?", type=Path, help="default: the stopped server's data")
    upgrade.add_argument("--timeout", type=float, default=600, help="seconds for each wait")
    for each in checker, upgrade:
        each.add_argument("--accept", action="append", default=[], metavar="CODE")
    options = vars(parser.parse_args())
    command, data = options.pop("command"), Path(setting("SHOP_HOME"), "data")
    try:
        if command == "create":
            Replica.create(data, secret=setting("SHOP_SECRET"), **options)
        elif command == "check":
            check(options["backup"] or data, options["accept"])
        else:
            web = f"{setting('HOST')}:{setting('PORT')}"
            Upgrade(web, setting("SHOP_PASSWORD"), data, options["timeout"]).run(options["accept"])
    except (ConsensusError, OSError) as error:
        sys.exit(str(error))
