"""The recipe "Embed the database in a Django product", on real servers with two workers each."""

import contextlib
import os
import shlex
import shutil
import signal
import sqlite3
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

from consensus import Replica
from examples.django_product.schema import NOT_A_WRITE
from statemachines.sqlite import export_database
from tests.docs.manual import ROOT
from tests.examples.reader import blocks
from tests.ports import reserved_addresses
from tests.waiting import wait_until_sync

SECTION = "Embed the database in a Django product"
SECRET = "the secret of these tests"
TIMEOUT_S = 180

PAUSE = """
import pathlib, time

def pause(name):
    if pathlib.Path(f"{name}.hold").exists():
        pathlib.Path(f"{name}.reached").touch()
    while pathlib.Path(f"{name}.hold").exists():
        time.sleep(0.05)
"""
VIEW = """
from django.http import JsonResponse
from examples.django_site.notes.models import Note

def notes(request):
    if title := request.GET.get("add"):
        pause(title)
        Note.objects.create(title=title).comment_set.create(text="a comment")
    return JsonResponse([note.title for note in Note.objects.exclude(comment=None)], safe=False)

urlpatterns.append(path("notes", notes))
"""
ANNOUNCE_CALL = """
def migrate(*arguments, original=migrate):
    Path("migrate.called").touch()
    original(*arguments)
"""
DATA_MIGRATION = """
from django.db import migrations, models

class Migration(migrations.Migration):
    dependencies = [("notes", "0002_longer_titles")]
    operations = [migrations.RunSQL("UPDATE notes_note SET title = title || '!'")]
"""
LAST_MIGRATION = """
from django.db import migrations, models

class Migration(migrations.Migration):
    dependencies = [("notes", "0003_data")]
    operations = [
        migrations.AlterField("Note", "title", models.CharField(max_length=300)),
        migrations.RunPython(lambda *_: {}),
    ]
"""


def release(directory, schema_version, last_step=None, lease_s=60):
    """Copy the product, and add a view. With ``last_step``, also add two migrations."""
    for name in "django_site", "django_product":
        shutil.copytree(ROOT / "examples" / name, directory / "examples" / name)
    additions = {
        "__init__.py": "",
        "django_site/urls.py": PAUSE + VIEW,
        "django_product/settings.py": f"SCHEMA_VERSION = {schema_version}\n"
        f"MIGRATION_LEASE_S = {lease_s}\n",
    }
    if last_step:
        additions["django_product/schema.py"] = ANNOUNCE_CALL
        folder = "django_site/notes/migrations"
        additions[f"{folder}/0003_data.py"] = DATA_MIGRATION
        additions[f"{folder}/0004_last.py"] = PAUSE + LAST_MIGRATION.format(last_step)
    for name, text in additions.items():
        with (directory / "examples" / name).open("a") as file:
            file.write(text)
    return directory


class Host:
    def __init__(self, home, http, other=None):
        self.home, self.http, self.log = home, http, home / "server.log"
        self.address, self.client_address, self.web_address = reserved_addresses(3)
        self.process = None
        Replica.create(home / "data", self.address, join=other and other.address, secret=SECRET)

    def start(self, directory):
        (script,) = blocks("DBAPI", SECTION)
        script = script.replace("127.0.0.1:8001", self.client_address)
        script = script.replace("127.0.0.1:8000", self.web_address)
        script = script.replace("python ", f"exec {shlex.quote(sys.executable)} ")
        variables = {
            "HOME": str(self.home),
            "PYTHONPATH": f"{directory}{os.pathsep}{ROOT}",
            "RAFTYARD_SECRET": SECRET,
            "DJANGO_SECRET_KEY": SECRET,
        }
        with self.log.open("w") as log:
            options = {"stdout": log, "stderr": log, "cwd": self.home, "start_new_session": True}
            self.process = subprocess.Popen(
                ["sh", "-c", script], env=os.environ | variables, **options
            )

    def failure_of(self, directory):
        self.start(directory)
        assert self.process.wait(TIMEOUT_S) == 1
        return self.log.read_text()

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT_S) == 0, self.log.read_text()
        assert self.get() is None

    def kill(self):
        if self.process and self.process.poll() is None:
            pid = self.process.pid  # gunicorn has its own process group
            for group in pid, *Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(int(group), signal.SIGKILL)
            self.process.wait(TIMEOUT_S)

    def get(self, **parameters):
        with contextlib.suppress(httpx.ConnectError):
            return self.http.get(f"http://{self.web_address}/notes", params=parameters)
        return None

    def wait_until(self, condition):
        wait_until_sync(lambda: self.process.poll() is not None or condition(), TIMEOUT_S)
        assert self.process.poll() is None, self.log.read_text()

    def titles(self):
        self.wait_until(lambda: "Booting worker" in self.log.read_text())
        answer = self.get()
        assert answer.is_success, self.log.read_text()
        return answer.json()


@pytest.fixture
def install(tmp_path):
    limits = httpx.Limits(max_keepalive_connections=0)
    with contextlib.ExitStack() as running:
        http = running.enter_context(
            httpx.Client(timeout=TIMEOUT_S, trust_env=False, limits=limits)
        )

        def install(name, directory, other=None):
            host = Host(tmp_path / name, http, other)
            running.callback(host.kill)
            host.start(directory)
            host.titles()
            return host

        yield install


@pytest.mark.parametrize(
    ("sql", "is_write"),
    [
        ("WITH t(a) AS (SELECT 1) SELECT replace(a, 'x', 'y') AS updated FROM t", False),
        ("/* a */ -- b\n with recursive t(a) as (values (1)) select a from t", False),
        ("WITH t(a) AS (SELECT 1)\nINSERT INTO notes SELECT a FROM t", True),
        ("WITH t(a) AS (SELECT 1) REPLACE/**/INTO notes SELECT a FROM t", True),
        ("WITH t(a) AS (SELECT 1) update notes SET a = 1", True),
        ("WITH t(a) AS (SELECT 1) DELETE FROM notes", True),
        ("/* a */ INSERT INTO notes /* b */ SELECT 1", True),
        ("-- SELECT\nDROP TABLE notes", True),
    ],
)
def test_only_writes_take_the_write_lock(sql, is_write):
    assert bool(NOT_A_WRITE.match(sql)) != is_write


@pytest.mark.slow
@pytest.mark.timeout(800)
def test_two_servers_migrate_once_and_old_workers_cannot_write(install, tmp_path, monkeypatch):
    monkeypatch.setenv("GUNICORN_CMD_ARGS", "--timeout 0")  # a request pauses during the upgrade
    old, new = release(tmp_path / "old", 1), release(tmp_path / "new", 2, "pause('migration')")
    a = install("a", old)
    b, c = install("b", old, a), install("c", old, a)
    assert c.get(add="first").json() == ["first"]

    with ThreadPoolExecutor(1) as pool:
        (c.home / "late.hold").touch()
        late_write = pool.submit(c.get, add="late")
        try:
            c.wait_until((c.home / "late.reached").exists)
            for host in a, b:
                host.stop()
                (host.home / "migration.hold").touch()
            for host in a, b:
                host.start(new)
            for host in a, b:
                host.wait_until((host.home / "migrate.called").exists)
            a.wait_until(lambda: any(tmp_path.glob("*/migration.reached")))
            assert c.titles() == ["first"]
            for host in a, b:
                (host.home / "migration.hold").unlink()
            assert a.titles() == b.titles() == ["first!"]
        finally:
            (c.home / "late.hold").unlink()
        assert late_write.result().status_code == 500
    assert "WrongSchema" in c.log.read_text()
    assert c.get(add="later").status_code == 503

    c.stop()
    assert "Upgrade this server" in c.failure_of(old)
    c.start(new)
    assert c.titles() == ["first!"]
    assert c.get(add="second").json() == ["first!", "second"]

    (backup,) = tmp_path.glob("*/backups/schema-1-*")
    export_database(backup, tmp_path / "before.sqlite")
    with contextlib.closing(sqlite3.connect(tmp_path / "before.sqlite")) as file:
        assert file.execute("SELECT title FROM notes_note").fetchall() == [("first",)]


@pytest.mark.slow
@pytest.mark.timeout(800)
def test_a_failed_or_interrupted_upgrade_changes_nothing(install, tmp_path):
    old = release(tmp_path / "old", 1)
    host = install("a", old)
    (host.home / "first.hold").touch()
    with ThreadPoolExecutor(1) as pool:
        request = pool.submit(host.get, add="first")
        try:
            host.wait_until((host.home / "first.reached").exists)
            os.killpg(host.process.pid, signal.SIGINT)  # Ctrl-C in a terminal
            host.wait_until(lambda: "Handling signal" in host.log.read_text())
        finally:
            (host.home / "first.hold").unlink()
        assert request.result().json() == ["first"]
    assert host.process.wait(TIMEOUT_S) == 0
    assert "SCHEMA_VERSION" in host.failure_of(release(tmp_path / "forgotten", 1, "None"))
    assert "ZeroDivisionError" in host.failure_of(release(tmp_path / "failing", 2, "1 / 0"))

    (host.home / "migration.hold").touch()
    host.start(release(tmp_path / "new", 2, "pause('migration')", lease_s=5))
    host.wait_until((host.home / "migration.reached").exists)
    host.stop()
    host.start(old)
    assert host.titles() == ["first"]

    host.get(add="after the backup").raise_for_status()
    host.stop()
    shutil.rmtree(host.home / "data")
    backup = max(host.home.glob("backups/schema-1-*"))
    Replica.create(host.home / "data", host.address, restore=backup, secret=SECRET)
    host.start(old)
    assert host.titles() == ["first"]
