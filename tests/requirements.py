"""The declared dependencies."""

import configparser
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).resolve().parent.parent


def by_name(lines):
    """Parse requirements, except empty lines and comments."""
    found = [Requirement(line) for line in lines if line and not line.startswith("#")]
    return {canonicalize_name(each.name): each for each in found}


def declared(without=("test", "dev")):
    """Return the requirements of setup.cfg, with those of its extras."""
    config = configparser.ConfigParser()
    config.read(ROOT / "setup.cfg")
    extras = [
        text for name, text in config["options.extras_require"].items() if name not in without
    ]
    return by_name("\n".join([*extras, config["options"]["install_requires"]]).splitlines())


def pinned():
    """Return the requirements of constraints.txt."""
    return by_name((ROOT / "constraints.txt").read_text().splitlines())
