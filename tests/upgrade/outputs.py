"""Runs a program with a release."""

import os
import subprocess
import sys

from tests.upgrade.releases import ROOT


def output_of(release, *arguments, **variables):
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTHONHASHSEED": "1", **variables}
    command = [sys.executable, *arguments]
    return subprocess.check_output(command, cwd=release.tree, env=environment, text=True)
