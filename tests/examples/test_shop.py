"""The commands and programs of the pages about hosting run as they are written."""

import contextlib
import json
import re
import uuid
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.examples.reader import Reader, blocks, copy_shop
from tests.examples.readme import programs

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def reader(tmp_path):
    copy_shop(tmp_path)
    with contextlib.closing(Reader(tmp_path)) as shell:
        yield shell


def test_the_shop_survives_a_kill_and_is_restored_at_other_addresses(reader, tmp_path):
    reader.follow("PRODUCTION", "Serve it")
    reader.follow("PRODUCTION", "Web applications")
    assert reader.follow("MEMBERS", "Add and remove members").count("voter") == 4
    reader.follow("MEMBERS", "Rebuild a member")
    assert "m3 is the leader" in reader.follow("PRODUCTION", "Operations")

    url = f"http://127.0.0.1{reader.ports[':8000']}"
    limits = httpx.Limits(max_keepalive_connections=0)
    with httpx.Client(base_url=url, timeout=90, trust_env=False, limits=limits) as http:

        def place(key, item="tea", count=1):
            lines = [{"item": item, "count": count}]
            return http.post("/orders/ada", json=lines, headers={"Request-Id": key})

        keys = [str(uuid.uuid4()) for _ in range(12)]
        reader.run("kill -9 $(cat m3.raftyard/lock)")
        with ThreadPoolExecutor(6) as pool:
            answers = list(pool.map(place, keys))
        assert sorted(each.status_code for each in answers) == [200] * 10 + [409] * 2
        assert place(keys[0], item="cups").status_code == 422
        assert place("new", count=-1).status_code == 422
        orders = http.get("/orders/ada").json()
        assert (len(orders["orders"]), orders["next"]) == (10, None)

        reader.follow("BACKUP", "Save a backup")
        shown = json.loads((tmp_path / "shop.json").read_text())["machines"]["Shop"]
        assert set(shown["orders"]) == {each.json() for each in answers if each.is_success}
        reader.follow("BACKUP", "Restore a backup")
        assert not list(tmp_path.glob("m*.raftyard"))
        assert http.get("/orders/ada").json() == orders
        assert [place(key).json() for key in keys] == [each.json() for each in answers]
        reader.run("""raftyard call restock line='{"item": "cups", "count": 1}'""")
        assert place("cups", item="cups").is_success
    for log in tmp_path.glob("*.out"):
        assert "Traceback" not in log.read_text(), log.read_text()


def test_a_wrong_command_is_found_and_the_state_repaired(reader, tmp_path):
    def run_program(title):
        (tmp_path / "program.py").write_text(*blocks("FAILURES", title, "python"))
        return reader.run("python program.py")

    reader.follow("PRODUCTION", "Serve it")
    reader.run(blocks("FAILURES")[0])
    state = json.loads(reader.follow("FAILURES", "Show the state"))
    assert state["machines"]["Shop"]["stock"] == {"tea": 470120}
    _, wrong = reader.follow("FAILURES", "List the log").splitlines()
    assert wrong.endswith('Shop.restock {"line": {"item": "tea", "count": 470113}}')
    # A founder that starts late receives the state after the group's label.
    states = reader.follow("FAILURES", "Step through the commands")
    assert re.search("states from index [012] to", states)
    assert run_program("Step through the commands") == f"{wrong}\n"
    assert '"tea": 10' in reader.follow("FAILURES", "Restore the state before a command")
    run_program("Change a state")
    shop = json.loads(reader.run("raftyard backup show corrected.backup"))["machines"]["Shop"]
    assert (shop["stock"], len(shop["orders"])) == ({"tea": 7}, 1)
    for log in tmp_path.glob("*.out"):
        assert "Traceback" not in log.read_text(), log.read_text()


def test_the_http_requests(reader):
    assert reader.follow("HTTP").count('"result": 5') == 2


def test_the_tests_in_the_manual_pass(reader, tmp_path):
    (tmp_path / "counter.py").write_text(programs("README.md")[0])
    for number, program in enumerate(blocks("TESTING", language="python")):
        (tmp_path / f"test_{number}.py").write_text(program)
    plugins = "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_PLUGINS=consensus.pytest_plugin"
    reader.run(f"{plugins} python -m pytest --basetemp=tmp >pytest.out")


def test_the_extensions_run_as_described(reader):
    assert '1\n"10.0.0.1"\nsaved directory.backup' in reader.follow("EXTENDING")
