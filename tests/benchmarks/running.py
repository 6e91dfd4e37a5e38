"""Runs a benchmark as a program."""

import subprocess
import sys

from tests.upgrade.releases import ROOT


def output_of(*arguments):
    command = [sys.executable, "-m", *arguments]
    return subprocess.check_output(command, cwd=ROOT, text=True, timeout=290)
