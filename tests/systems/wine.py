"""Runs Windows' Python under Wine, with the library installed from a copy of this checkout.

``python -m tests.systems.wine ARGUMENT...`` passes its arguments to that Python.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]
HOME = ROOT / ".setup/windows"
DISABLED = "mscoree,mshtml,explorer.exe,plugplay.exe,winedbg.exe,winedevice.exe,winemenubuilder.exe"
"""Wine would ask ``winedevice.exe`` at each ``stat``, which then takes four times as long."""


def windows_path(path):
    return "Z:" + str(path).replace("/", "\\")


class Wine:
    """An installation in ``directory``. As with Git for Windows, its source has no links."""

    def __init__(self, directory):
        self.checkout = directory / "checkout"
        self.scripts = directory / "user/Python314/Scripts"
        self.python = HOME / "python/python.exe"
        inherited = {k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "PYTEST"))}
        self.environment = inherited | {
            "LC_ALL": "C.UTF-8",
            "PYTHONUSERBASE": windows_path(directory / "user"),
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": f"{DISABLED}=",
            "WINEPATH": windows_path(HOME / "python/Library/bin"),
            "WINEPREFIX": str(HOME / "prefix"),
        }

    @contextlib.contextmanager
    def session(self):
        """Keep Wine's services running, and install the library.

        The first program starts these services, which keep its output open until they end.
        """
        command = ["wine", self.python, "-uc", "import sys; print(); sys.stdin.read()"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen(command, env=self.environment, **pipes) as first:
            while first.stdout.readline() not in (b"\r\n", b""):
                pass
            self._install()
            yield self

    def _install(self):
        git = "git", "-c", "core.symlinks=false", "checkout-index", "--all"
        subprocess.run([*git, f"--prefix={self.checkout}/"], cwd=ROOT, check=True)
        options = "--user", "--no-deps", "--no-index", "--no-build-isolation"
        # conda-forge's newest Python for Windows is 3.14.
        self.run("-m", "pip", "install", *options, "--ignore-requires-python", "./library")
        for package in "consensus", "statemachines":  # they would hide the installed packages
            shutil.rmtree(self.checkout / package)

    def run(self, *arguments, program=None, code=0, timeout_s=900):
        """Return the output of Python, or of another program."""
        done = subprocess.run(
            ["wine", program or self.python, *arguments],
            cwd=self.checkout,
            env=self.environment,
            input="",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            timeout=timeout_s,
        )
        assert done.returncode == code, done.stdout
        return done.stdout


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, Wine(Path(temporary)).session() as wine:
        print(wine.run(*sys.argv[1:], timeout_s=3600))
