"""The commands and programs of docs/library/DBAPI.md run as they are written."""

import contextlib
import json
import re
import sqlite3

import pytest

from consensus import SyncClient
from consensus.launcher.ports import free_ports
from tests.chaos.report.browser import chromium
from tests.docs.manual import ROOT, Shell
from tests.interop import require_program
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

PAGE = (ROOT / "docs/library/DBAPI.md").read_text()
MEMBERS = r"""
export RAFTYARD_SECRET=$(python -c 'import secrets; print(secrets.token_hex())')
export RAFTYARD_ENDPOINTS=127.0.0.1:8001,127.0.0.1:8002,127.0.0.1:8003
all=m1=http://127.0.0.1:7001,m2=http://127.0.0.1:7002,m3=http://127.0.0.1:7003
while read -r name peer client; do
  raftyard serve statemachines.sqlite.django:DjangoDatabase --name $name --initial-cluster $all \
    --listen-peer-urls http://$peer --listen-client-urls http://$client >>$name.out 2>&1 &
done <<END
m1 127.0.0.1:7001 127.0.0.1:8001
m2 127.0.0.1:7002 127.0.0.1:8002
m3 127.0.0.1:7003 127.0.0.1:8003
END
until raftyard health; do sleep 1; done
"""
"""These replace the page's ``raftyard dev``, so that a test can kill and restart each member."""
WRITTEN_PORTS = sorted(set(re.findall(r":[78]0\d\d\b", PAGE + MEMBERS)))


def blocks(title, language="sh"):
    text = PAGE.split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


class Reader(Shell):
    """Runs commands with free ports in place of the written ones."""

    def __init__(self, directory):
        super().__init__(directory)
        free = (f":{port}" for port in free_ports(len(WRITTEN_PORTS)))
        self._replacements = {}
        self.ports = dict(zip(WRITTEN_PORTS, free, strict=True))
        self.run(f"export HOME={directory} PYTHONPATH={ROOT} no_proxy='*'")

    def type(self, script):
        script = script.replace("do sleep 1; done", "do sleep 0.2; done")
        return self.run(re.sub(r":[78]0\d\d\b", lambda port: self.ports[port[0]], script))


@pytest.fixture
def reader(tmp_path):
    with contextlib.closing(Reader(tmp_path)) as shell:
        yield shell


def test_sqlalchemy_and_the_shell(reader, tmp_path):
    reader.type(*blocks("SQLAlchemy"))
    for program in blocks("SQLAlchemy", "python"):
        (tmp_path / "program.py").write_text(program)
        assert reader.run("python program.py").split() == re.findall(r"  # (\d+)", program)
    assert [reader.type(*blocks("The SQL shell"))] == blocks("The SQL shell", "text")
    assert (tmp_path / "notes.csv").read_text() == "text,size\nhello,5\n"


def test_a_database_of_django_is_moved(reader, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "db.sqlite3")) as file:
        file.create_function("MD5", 1, str, deterministic=True)
        file.executescript("CREATE TABLE t (a); CREATE INDEX needs_django ON t (MD5(a))")
    reader.type(*blocks("Move an existing database"))
    assert (tmp_path / "start.backup").exists()
    assert (tmp_path / "shell.out").read_text() == ""


class Admin:
    """The admin site in a browser."""

    def __init__(self, page, url):
        self.page, self.url = page, url

    def open(self, path):
        self.page.evaluate("window.left = true")
        self.page.call("Page.navigate", url=f"{self.url}/admin/{path}")
        return self.text()

    def fill(self, **fields):
        for name, text in fields.items():
            self.page.evaluate(f"document.getElementsByName({json.dumps(name)})[0].focus()")
            self.page.call("Input.insertText", text=text)

    def submit(self):
        self.page.evaluate("window.left = true")
        self.page.click("#content input[type=submit]")

    def text(self):
        """Wait for the next page, and return its text."""
        self.page.wait_for("!window.left && document.readyState == 'complete'")
        return self.page.evaluate("document.body.innerText")


@pytest.fixture
def group(reader):
    """Start three members; return a client, which is faster than a command."""
    reader.type(MEMBERS)
    secret, endpoints = reader.run("echo $RAFTYARD_SECRET $RAFTYARD_ENDPOINTS").split()
    with contextlib.closing(SyncClient(endpoints.split(","), secret=secret)) as client:
        yield client


def test_the_admin_site_works_while_leaders_are_killed(reader, group, tmp_path):
    browser = require_program("chromium")
    (site,) = blocks("Django")

    def find_leader():
        found = []

        def has_leader():
            found.extend(it["name"] for it in group.status().values() if it.get("role") == "leader")
            return bool(found)

        wait_until_sync(has_leader, 60, "a leader")
        return found[0]

    def restart(name):
        loop = MEMBERS[MEMBERS.index("while read") : MEMBERS.index("until raftyard")]
        reader.type(re.sub(rf"^(?!{name})m\d .*\n", "", loop, flags=re.MULTILINE))
        wait_until_sync(lambda: all(each.ready for each in group.health().values()), 60, name)

    # The first leader is killed after the second of the migrations.
    leader = find_leader()
    kill = "until [[ ${line-} == *auth.0001* ]]; do read -r line; done; "
    kill += f"kill -9 $(cat {leader}.raftyard/lock); cat >migrate.out"
    reader.type(site.replace("django migrate", f"django migrate | {{ {kill}; }}"))
    assert "sessions.0001_initial... OK" in (tmp_path / "migrate.out").read_text()
    assert "No changes" in reader.run("python -m django makemigrations --check --dry-run")
    restart(leader)

    with chromium(browser, tmp_path) as page:
        admin = Admin(page, f"http://127.0.0.1{reader.ports[':8000']}")
        admin.open("notes/note/add/")
        admin.fill(username="ada", password="change-me")
        admin.submit()
        assert "Add note" in admin.text()
        for title in ("during the election", "with two members"):
            admin.open("notes/note/add/")
            admin.fill(**{"title": title, "comment_set-0-text": f"on {title}"})
            if title == "during the election":
                leader = find_leader()
                reader.run(f"kill -9 $(cat {leader}.raftyard/lock)")
            admin.submit()
            assert f"“{title}” was added successfully" in admin.text()
        assert re.search(
            r"during the election\s.*\b1 note\b", admin.open("notes/note/?q=ele"), re.S
        )

    restart(leader)
    select = "SELECT title, text FROM notes_note n JOIN notes_comment ON note_id = n.id ORDER BY 1"
    assert reader.run(f"raftyard sql --format csv '{select}'").splitlines()[1:] == [
        "during the election,on during the election",
        "with two members,on with two members",
    ]
    for log in tmp_path.glob("*.out"):
        assert "Traceback" not in log.read_text(), log.read_text()
