"""How a process loads the next release of a machine, and whether a rollout can deploy it.

Both releases have the same module name, so ``check_next_release`` runs this module in a subprocess.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from chaos.history.values import sample_machine
from chaos.imports import import_environment
from consensus.errors import ConfigError
from consensus.hosting.deployment.compatibility import program_has_auto_switch, program_label

LOAD_TIMEOUT_S: Final = 60.0


class _Release(NamedTuple):
    file: str
    label: str
    has_auto_switch: bool


def release_environment(directory: str, *names: str) -> dict[str, str]:
    """Return the variables with which a process imports these names from ``directory`` first.

    The current directory must come later, because it usually has the old release. ``python -m``
    would put it first without ``PYTHONSAFEPATH``, and so would ``load_machine`` if it were missing.
    """
    path = [directory, os.getcwd(), import_environment(*names).get("PYTHONPATH")]
    return {"PYTHONSAFEPATH": "1", "PYTHONPATH": os.pathsep.join(filter(None, path))}


def check_next_release(machine: str, directory: str) -> None:
    """Raise ``ConfigError`` unless a restart with the release in ``directory`` begins a rollout."""
    if not Path(directory).is_dir():
        raise ConfigError(f"{directory} is not a directory")
    old, new = _load(machine), _load_in_subprocess(machine, directory)
    if (new.file, new.label) == (old.file, old.label):
        module = machine.partition(":")[0]
        raise ConfigError(
            f"both releases would run {old.file}. Name a directory from which `import {module}` "
            "loads the next release"
        )
    if not new.has_auto_switch:
        raise ConfigError(f"the machine in {new.file} needs a label and auto_switch=True")
    if new.label == old.label:
        raise ConfigError(f"both releases have the label {old.label!r}; change it in {new.file}")


def _load(name: str) -> _Release:
    with sample_machine(name) as machine:
        file = os.path.realpath(sys.modules[name.partition(":")[0]].__file__ or "")
        return _Release(file, program_label(machine), program_has_auto_switch(machine))


def _load_in_subprocess(machine: str, directory: str) -> _Release:
    with tempfile.NamedTemporaryFile() as result:  # The module may print to standard output.
        try:
            process = subprocess.run(
                [sys.executable, "-m", __name__, machine, result.name],
                env=os.environ | release_environment(directory, machine),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=LOAD_TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise ConfigError(f"loading {machine} took more than {LOAD_TIMEOUT_S:g} s") from None
        if fields := result.read():
            return _Release(*json.loads(fields))
    last_line = process.stderr.strip().rpartition("\n")[2]
    raise ConfigError(last_line or f"loading {machine} exited with code {process.returncode}")


def _describe_failure(error: ConfigError) -> str:
    """Return one line. The loader's advice, a plain import, would load the old release."""
    command = f"PYTHONPATH={shlex.quote(os.environ['PYTHONPATH'])} python -P -c"
    return " ".join(str(error).splitlines()).replace("`python -c", f"`{command}")


if __name__ == "__main__":
    try:
        Path(sys.argv[2]).write_text(json.dumps(_load(sys.argv[1])), encoding="utf-8")
    except ConfigError as error:
        sys.exit(_describe_failure(error))
