"""A function runs in a child process, which leaves nothing behind."""

import os
import subprocess
import sys
import tempfile
import threading
from functools import partial
from pathlib import Path

import pytest

from consensus.hosting.deployment.child import run_in_child

pytestmark = pytest.mark.slow
LIMIT_S = 60


def behave_badly(directory):
    threading.Thread(target=threading.Event().wait).start()
    return os.getpid(), directory, Path(tempfile.mkdtemp()).parent, sys.stdin.read()


def end(code, directory):
    os._exit(code)


def hang(directory):
    print("hanging", flush=True)
    threading.Event().wait()


def test_threads_input_and_temporary_files_of_the_program_do_no_harm(tmp_path):
    pid, directory, temporary, text = run_in_child(behave_badly, LIMIT_S, scratch=tmp_path)
    assert (directory.parent, temporary, text) == (tmp_path, directory, "")
    assert pid != os.getpid()
    assert not directory.exists()


@pytest.mark.parametrize("code", [0, 3])
def test_an_end_without_a_result_is_a_failure(code):
    with pytest.raises(subprocess.CalledProcessError) as ended:
        run_in_child(partial(end, code), LIMIT_S)
    assert ended.value.returncode == code


def test_the_time_limit_ends_the_child():
    children = []

    def start(command, **options):
        children.append(subprocess.Popen(command, **options))
        return children[0]

    with pytest.raises(subprocess.TimeoutExpired):
        run_in_child(hang, 0.1, start)
    assert children[0].returncode is not None


def test_the_child_ends_with_a_killed_parent(tmp_path):
    code = f"import {__name__} as it; it.run_in_child(it.hang, 600, scratch={str(tmp_path)!r})"
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as parent:
        assert parent.stdout.readline().strip() == b"hanging"
        parent.kill()
        parent.communicate(timeout=LIMIT_S)  # the child has the same pipe
