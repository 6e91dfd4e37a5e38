"""The commands and programs of the pages about hosting run as they are written."""

import contextlib
import json
import re
import uuid
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from tests.examples.reader import Reader, blocks

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def reader(tmp_path):
    with contextlib.closing(Reader(tmp_path)) as shell:
        yield shell


@contextlib.contextmanager
def live(http, path):
    with http.stream("GET", path) as response:
        yield (json.loads(line[6:]) for line in response.iter_lines() if line.startswith("data: "))


def test_the_shop_survives_a_kill_and_is_restored_at_other_addresses(reader, tmp_path):
    reader.follow("HOSTING", "Serve it")
    (tmp_path / "program.py").write_text(*blocks("HOSTING", "Serve it", "python"))
    assert reader.run("python program.py") == "5\n"
    reader.follow("HOSTING", "Web applications")
    assert reader.follow("HOSTING", "Change the members").count("voter") == 4
    reader.follow("BACKUP", "Rebuild a member")
    assert "m3 is the leader" in reader.follow("BACKUP", "Snapshots and leadership")

    url, limits = (
        f"http://127.0.0.1{reader.ports[':8000']}",
        httpx.Limits(max_keepalive_connections=0),
    )
    with httpx.Client(base_url=url, timeout=60, trust_env=False, limits=limits) as http:

        def buy(key):
            return http.post("/orders", json={"item": "tea"}, headers={"Idempotency-Key": key})

        keys = [str(uuid.uuid4()) for _ in range(12)]
        with live(http, "/live/stock/tea") as counts, live(http, "/live/orders") as announced:
            assert (next(counts), next(announced)["item"]) == (9, "tea")
            reader.run("kill -9 $(cat m3.raftyard/lock)")
            with ThreadPoolExecutor(6) as pool:
                answers = list(pool.map(buy, keys))
            assert sorted(each.status_code for each in answers) == [201] * 9 + [409] * 3
            orders = {each.json()["id"]: each.json() for each in answers if each.is_success}
            assert {next(announced)["id"] for _ in orders} == orders.keys()
            assert 0 in counts
        reused = http.post("/orders", json={"item": "cups"}, headers={"Idempotency-Key": keys[0]})
        assert reused.status_code == 422
        assert http.get(f"/orders/{uuid.uuid4()}").status_code == 404
        assert http.post("/orders", json={"item": "tea", "count": -1}).status_code == 422

        reader.follow("BACKUP", "Save a backup")
        shown = json.loads((tmp_path / "shop.json").read_text())["machines"]["Shop"]
        assert {each: shown["orders"][each] for each in orders} == orders
        reader.follow("BACKUP", "Restore a backup")
        assert not list(tmp_path.glob("m*.raftyard"))
        assert {each: http.get(f"/orders/{each}").json() for each in orders} == orders
        assert [buy(key).json() for key in keys] == [each.json() for each in answers]
        assert http.post("/orders", json={"item": "cups"}).status_code == 201
        with live(http, "/live/orders") as announced:
            assert [next(announced)["item"] for _ in range(11)] == ["tea"] * 10 + ["cups"]
    for log in tmp_path.glob("*.out"):
        assert "Traceback" not in log.read_text(), log.read_text()


def test_a_wrong_command_is_found_and_the_state_repaired(reader, tmp_path):
    def run_program(title):
        (tmp_path / "program.py").write_text(*blocks("INSPECTION", title, "python"))
        return reader.run("python program.py")

    reader.follow("HOSTING", "Serve it")
    reader.run(blocks("INSPECTION")[0])
    state = json.loads(reader.follow("INSPECTION", "Show the state"))
    assert state["machines"]["Shop"]["stock"] == {"tea": 470118}
    _, wrong = reader.follow("INSPECTION", "List the log").splitlines()
    assert wrong.endswith('Shop.restock {"line": {"item": "tea", "count": 470113}}')
    # A founder that starts late receives the state after the group's label.
    states = reader.follow("INSPECTION", "Step through the commands")
    assert re.search("states from index [012] to 6", states)
    assert run_program("Step through the commands") == f"{wrong}\n"
    assert reader.follow("INSPECTION", "Leave out a command").endswith("\n5\n")
    assert '"tea": 8' in reader.follow("INSPECTION", "Restore the state before a command")
    assert run_program("Change a state") == "5 2\n"
    for log in tmp_path.glob("*.out"):
        assert "Traceback" not in log.read_text(), log.read_text()


def test_the_http_requests(reader):
    assert reader.follow("HTTP").count('"result": 5') == 2


def test_the_tests_in_the_manual_pass(reader, tmp_path):
    (tmp_path / "counter.py").write_text(blocks("MACHINES", language="python")[0])
    for number, program in enumerate(blocks("TESTING", language="python")):
        (tmp_path / f"test_{number}.py").write_text(program)
    plugins = "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_PLUGINS=consensus.pytest_plugin"
    reader.run(f"{plugins} python -m pytest --basetemp=tmp >pytest.out")


def test_the_extensions_run_as_described(reader):
    assert '1\n"10.0.0.1"\nsaved directory.backup' in reader.follow("EXTENDING")
