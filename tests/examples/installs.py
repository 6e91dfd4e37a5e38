"""Virtual environments that have only what the ``pip`` commands of the guides install."""

import os
import re
import shlex
import shutil
import subprocess
import sys

from tests.docs.manual import ROOT

SOURCES = ("library", "consensus", "statemachines", "examples/shop", "examples/product")
"""What the guides install from a checkout."""


def pip_arguments(page):
    """Return the arguments of a guide's first ``pip install``."""
    text = (ROOT / "docs/library" / f"{page}.md").read_text()
    return shlex.split(re.search(r"(?:^\$ |^|run `)pip install ([^`\n]+)", text, re.MULTILINE)[1])


def copy_checkout(directory):
    """pip builds inside a source directory, so each test installs from its own copy."""
    ignored = shutil.ignore_patterns("__pycache__", "build", "*.egg-info")
    for name in SOURCES:
        shutil.copytree(ROOT / name, directory / name, ignore=ignored)
    return directory


class Environment:
    """A new virtual environment.

    Attributes:
        variables: the environment variables of a shell in which it is active.
    """

    def __init__(self, directory, python=sys.executable):
        subprocess.run([python, "-m", "venv", "--without-pip", directory], check=True)
        self.python = directory / "bin/python"
        own = ("PYTHON", "PYTEST_", "RAFTYARD_")
        self.variables = {k: v for k, v in os.environ.items() if not k.startswith(own)}
        self.variables["PATH"] = f"{self.python.parent}{os.pathsep}{os.defpath}"

    def install(self, checkout, *arguments):
        pip = sys.executable, "-m", "pip", "--python", self.python
        options = "--quiet", "--no-compile", "--constraint", ROOT / "constraints.txt"
        subprocess.run([*pip, "install", *options, *arguments], cwd=checkout, check=True)
