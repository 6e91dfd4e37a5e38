"""Prints the outcomes of some histories as JSON, in the mode that the environment selects."""

import json
import logging
import sys
import traceback

from consensus.codec.reading import nodes
from consensus.legacy.undo import deepcopy_state
from consensus.machines.commands import prepared
from tests.fast_paths import histories, served
from tests.fast_paths.inventory import trace_calls

REGRESSIONS = {
    "escaped tag": (nodes, "unescaped", lambda tag: tag),
    "deepcopy": (prepared, "copy_state", lambda machine, *_, **__: deepcopy_state(machine)),
}
"""The replacements that revert a fix."""


def outcomes(history):
    found = []
    try:
        found.extend(history)
    except Exception:
        found.append(("crash", traceback.format_exc()))
    return found


def main(seeds, served_seeds=(), regression="", traced_seeds=0):
    """Tracing is slow, so it ends after the served histories and ``traced_seeds`` others."""
    logging.disable()
    if regression:
        setattr(*REGRESSIONS[regression])
    taken = trace_calls() if traced_seeds else list
    found = {f"served {seed}": outcomes(served.history(seed)) for seed in served_seeds}
    for count, seed in enumerate(seeds):
        if count == traced_seeds:
            sys.settrace(None)
        found[f"seed {seed}"] = outcomes(histories.history(seed))
    print(json.dumps({"histories": found, "taken": taken()}))
