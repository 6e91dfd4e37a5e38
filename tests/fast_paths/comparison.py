"""Runs histories in a new interpreter for each mode, and compares their outcomes."""

import json
import os
import subprocess
import sys

from consensus.runtime import fast_paths
from tests.upgrade.releases import ROOT


def run(mode, seeds, prelude="", **options):
    """Return the output of ``worker.main``. The code in ``prelude`` runs before any import."""
    code = f"{prelude}\nfrom tests.fast_paths.worker import main\nmain({seeds!r}, **{options!r})"
    environment = {**os.environ, fast_paths.VARIABLE: mode, "PYTHONHASHSEED": "1"}
    command, timeout_s = [sys.executable, "-c", code], 200 + 5 * len(seeds)
    return json.loads(
        subprocess.check_output(command, cwd=ROOT, env=environment, timeout=timeout_s)
    )


def differences(general, other):
    """Yield the first crash or difference in each history of ``other``."""
    for history, steps in other["histories"].items():
        for expected, found in zip(general["histories"][history], steps, strict=True):
            if crashes := [text for name, text in (expected, found) if name == "crash"]:
                yield f"{history}, crash: {crashes[0]}"
                break
            if found != expected:
                texts = [json.dumps(step) for step in (expected, found)]
                at = next(n for n, pair in enumerate(zip(*texts, strict=False)) if len({*pair}) > 1)
                one, two = (text[max(at - 150, 0) : at + 150] for text in texts)
                yield f"{history}, {found[0]}:\n  general: {one}\n  fast:    {two}"
                break
