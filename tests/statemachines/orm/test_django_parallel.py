"""Django's tests run in several processes with only ``ENGINE`` and ``NAME``."""

import os
import subprocess
import sys

import pytest

from tests.interop import free_ports

pytestmark = pytest.mark.slow

TESTS = """
from django.contrib.auth.models import User
from django.test import TestCase

class First(TestCase):
    def test(self):
        User.objects.create(username="ann")

class Second(First):
    pass
"""
MANAGE = """
import multiprocessing, sys
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    multiprocessing.set_start_method(sys.argv[1])
    execute_from_command_line(["manage.py", "test", *sys.argv[2:]])
"""


def manage(directory, test_name, *arguments):
    url = f"raftyard://127.0.0.1:{free_ports(1)[0]}"
    test = {"NAME": test_name and test_name.format(url=url)}
    database = {"ENGINE": "statemachines.sqlite.django", "NAME": url, "TEST": test}
    (directory / "settings.py").write_text(
        f"SECRET_KEY = 'x'\nDATABASES = {{'default': {database}}}\n"
        "INSTALLED_APPS = ['django.contrib.auth', 'django.contrib.contenttypes']"
    )
    (directory / "tests.py").write_text(TESTS)
    (directory / "manage.py").write_text(MANAGE)
    return subprocess.run(
        [sys.executable, "manage.py", *arguments],
        cwd=directory,
        env={**os.environ, "DJANGO_SETTINGS_MODULE": "settings"},
        capture_output=True,
        text=True,
        timeout=120,
    )


@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_parallel_tests_pass_and_leave_no_file(tmp_path, start_method):
    done = manage(tmp_path, None, start_method, "--parallel", "2")
    assert done.returncode == 0 and "Ran 2 tests" in done.stderr, done.stderr
    assert not list(tmp_path.glob("*.sqlite3"))


def test_the_name_that_pytest_django_gives_a_worker_is_in_memory(tmp_path):
    done = manage(tmp_path, "test_{url}_gw0", "spawn")
    assert done.returncode == 0 and "Ran 2 tests" in done.stderr, done.stderr


def test_workers_cannot_share_a_group(tmp_path):
    assert "cannot share the group" in manage(tmp_path, "{url}_gw0", "spawn").stderr
