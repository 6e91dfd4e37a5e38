"""Django's commands on the backend. ``python -m tests.statemachines.orm.suites`` runs its tests."""

import contextlib
import os
import subprocess
import sys

import django
import pytest

from statemachines.sqlite import dbapi
from statemachines.sqlite.django import DjangoDatabase
from tests.interop import free_ports
from tests.requirements import ROOT

CASES = "tests.statemachines.orm.django_cases"


@pytest.fixture
def manage(tmp_path):
    def run(*arguments, code=0, **database):
        (tmp_path / "site_settings.py").write_text(
            "SECRET_KEY, USE_TZ = 'test', True\n"
            "DEFAULT_AUTO_FIELD = 'django.db.models.BigAutoField'\n"
            "INSTALLED_APPS = ['examples.django_site.notes']\n"
            f"DATABASES = {{'default': {database | {'ENGINE': 'statemachines.sqlite.django'}}}}\n"
        )
        variables = {"PYTHONPATH": str(ROOT), "DJANGO_SETTINGS_MODULE": "site_settings"}
        done = subprocess.run(
            [sys.executable, "-B", "-m", "django", *arguments],
            cwd=tmp_path,
            env=os.environ | variables,
            input="",
            capture_output=True,
            text=True,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


def nowhere():
    return f"raftyard://127.0.0.1:{free_ports(1)[0]}"


def test_members_compare_their_releases_of_django(monkeypatch):
    installed = DjangoDatabase().environment()
    monkeypatch.setattr(django, "VERSION", (99, 1, 0, "final", 0))
    assert DjangoDatabase().environment() != installed


class SmallResults(DjangoDatabase):
    result_bytes_max = 50_000


def test_the_backend_on_a_group(manage, serve, monkeypatch):
    monkeypatch.setattr("statemachines.sqlite.transactions.parts.PART_BYTES", 10_000)
    url = f"raftyard://{serve(SmallResults())}"
    assert "Ran 7 tests" in manage("test", CASES, NAME=nowhere(), TEST={"NAME": url})
    with contextlib.closing(dbapi.connect(url)) as connection:
        assert not connection.execute("SELECT 1 FROM sqlite_master WHERE name GLOB 'n*'").fetchall()


@pytest.mark.slow
def test_tests_need_no_group_by_default(manage):
    assert "Ran 7 tests" in manage("test", CASES, NAME=nowhere())


@pytest.mark.slow
def test_tests_refuse_the_database_of_the_application(manage, serve):
    secret = "0123456789abcdef"
    url = f"raftyard://{serve(DjangoDatabase(), secret=secret)}"
    database = {"NAME": url, "OPTIONS": {"secret": secret}}
    manage("migrate", **database)
    alias = {"NAME": f"{url}/DjangoDatabase"}
    assert "no test created" in manage("test", "--noinput", CASES, code=1, TEST=alias, **database)
    assert "notes_note" in manage("dbshell", "--", ".tables", **database)


@pytest.mark.slow
def test_a_file_name_is_refused(manage, tmp_path):
    assert "ImproperlyConfigured" in manage("migrate", code=1, NAME=str(tmp_path / "db.sqlite3"))
    assert not (tmp_path / "db.sqlite3").exists()
