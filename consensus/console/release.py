"""Checks the present source of a machine, in a process of its own, before a member runs it.

``python -m consensus.console.release MODULE:MACHINE SCRATCH DATA_DIRECTORY`` writes
``SCRATCH/result.json``: why a member would not start, and the source files that were imported.
"""

from __future__ import annotations

import json
import os
import sys
import traceback
from pathlib import Path
from typing import Final

from consensus.console.sources import Stamp, record_sources, stamp_of
from consensus.errors import ConsensusError
from consensus.hosting.compatibility import check_start
from consensus.hosting.loading import load_machine
from consensus.machines.labels import ignore_labels

RESULT_FILE: Final = "result.json"


def _check(name: str, scratch: str, data: str) -> None:
    sources: dict[str, Stamp] = {}
    record_sources(sources.setdefault)
    ignore_labels()
    refusal = ""
    try:
        machine = load_machine(name, Path(scratch, "machine"))
        check_start(machine, Path(data), (), 0)
    except BaseException as error:
        refusal = _describe(error, sources)
        # The remedy may be a module that does not exist yet.
        sources |= {each: stamp_of(each) for each in map(os.path.dirname, [*sources])}
    Path(scratch, RESULT_FILE).write_text(json.dumps({"refusal": refusal, "sources": sources}))


def _describe(error: BaseException, sources: dict[str, Stamp]) -> str:
    """Return Python's report of an error in the program, with the program's frames only."""
    cause = (error.__context__ or error) if isinstance(error, ConsensusError) else error
    frames = [
        each for each in traceback.extract_tb(cause.__traceback__) if each.filename in sources
    ]
    if isinstance(error, ConsensusError) and not (frames or isinstance(cause, SyntaxError)):
        return str(error)
    lines = [*traceback.format_list(frames), *traceback.format_exception_only(cause)]
    return "".join(lines).rstrip()


if __name__ == "__main__":
    _check(*sys.argv[1:])
    os._exit(0)  # the program may have started threads
