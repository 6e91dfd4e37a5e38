"""The journal of systemd learns the level of each line."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import logging
from consensus.runtime.logs import get_logger
from consensus.runtime.serverlog.serve import ServerLog
from kvstore.server.logs import configure_logs

{}
log = get_logger("consensus.example")
log.info("one")
log.warning("two")
log.error("three", exc_info=ValueError("x"))
"""


def logged(path, setup, *, is_journal):
    with path.open("w") as file:
        status = os.fstat(file.fileno())
        stream = f"{status.st_dev}:{status.st_ino if is_journal else 0}"
        command, env = [sys.executable, "-c", PROGRAM.format(setup)], {"JOURNAL_STREAM": stream}
        subprocess.run(command, stdout=file, stderr=file, env=os.environ | env, check=True)
    return [line[:3] for line in path.read_text().splitlines()]


@pytest.mark.slow
def test_each_line_has_its_priority_only_in_the_journal(tmp_path):
    path = tmp_path / "log"
    library = "with ServerLog().loading_program(): logging.getLogger('shop').warning('zero')"
    assert logged(path, library, is_journal=True) == ["<4>", "<6>", "<4>", "<3>", "<3>"]
    assert not any(line.startswith("<") for line in logged(path, library, is_journal=False))
    kvstore = "configure_logs('info', 'json', ['default'])"
    assert logged(path, kvstore, is_journal=True) == ["<6>", "<4>", "<3>"]
