"""What monitors, the console and log collectors receive from a member."""

import dataclasses
import json
import re
import subprocess
import sys

import pydantic
import pytest

from consensus import MethodMachine, Refused, SyncClient, command
from consensus.machines.signatures.arguments import describe_method
from consensus.problems import Code, problems_in
from tests.consensus.hosting.hosts import addresses
from tests.waiting import wait_until_sync


class Address(pydantic.BaseModel):
    city: str


@dataclasses.dataclass
class Invoice:
    address: Address
    corrects: "Invoice | None" = None


class Billing(MethodMachine):
    @command
    def divide(self, number: int) -> float:
        if number < 0:
            raise Refused("negative")
        return 1 / number

    @command
    def send(self, invoices: list[Invoice]) -> None:
        pass


def codes(problems):
    return [problem.code for problem in problems]


@pytest.mark.slow
def test_each_problem_has_its_code_during_an_outage(hosts, tmp_path, monkeypatch):
    monkeypatch.setattr("consensus.report.records.BACKUP_GRACE_S", 0)
    members = addresses("abc")
    address = members.pop("c")
    backups = {"backup_directory": tmp_path / "saved", "backup_interval_s": 0.1}
    hosts.start("a", members, client_address=address, **backups)
    replica = hosts["a"]
    wait_until_sync(lambda: Code.BACKUP_OVERDUE in codes(replica.status().problems), 60)
    with SyncClient(address) as client:
        for health in replica.health(), *client.health(60).values():
            assert codes(health.problems)[0] is Code.NO_LEADER
            assert Code.BACKUP_OVERDUE in codes(health.problems)
        (status,) = client.status(60).values()
        assert Code.BACKUP_OVERDUE in codes(problems_in(status))
        hosts.stop()
        (health,) = client.health(60).values()
    assert codes(health.problems) == [Code.MEMBER_UNREACHABLE]
    assert codes(replica.health().problems) == [Code.MEMBER_HALTED]


def test_the_first_error_increases_a_series_and_is_marked_in_the_log(hosts):
    billing = hosts.start("a", addresses("a"), Billing)
    series = 'raftyard_command_errors_total{command="divide",machine="Billing"}'
    assert f"{series} 0.0" in hosts["a"].metrics()
    with pytest.raises(ZeroDivisionError):
        billing.divide(0)
    with pytest.raises(Refused):
        billing.divide(-1)
    billing.divide(1)
    assert f"{series} 1.0" in hosts["a"].metrics()
    errors = [entry.error for entry in hosts["a"].read_log() if entry.command == "divide"]
    assert errors == ["ZeroDivisionError", "", ""]


def test_an_argument_is_described_with_the_fields_of_its_records():
    (send,) = (method for method in Billing._raftyard_methods if method.name == "send")
    assert describe_method(send)["parameters"][0]["records"] == {
        "Invoice": {"address": "Address", "corrects": "Invoice | None"},
        "Address": {"city": "str"},
    }


NOISY = """
import logging
from consensus import ConfigError
from consensus.runtime.logs import get_logger

def create():
    get_logger("noisy").info("hidden")
    get_logger("noisy").warning("own", number=1)
    logging.getLogger("library").warning("of a library")
    raise ConfigError("enough")
"""


@pytest.mark.slow
def test_serve_has_a_level_and_a_format_for_its_log(tmp_path):
    (tmp_path / "noisy.py").write_text(NOISY)
    words = [sys.executable, "-m", "consensus.cli", "serve", "noisy:create"]
    words += ["--log-level=warn", "--log-format=json"]
    result = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=100)
    assert json.loads(result.stdout).items() >= {"msg": "own", "number": 1}.items()
    assert '"msg": "of a library"' in result.stderr


@pytest.mark.slow
def test_serve_shows_the_records_of_the_program(tmp_path):
    def logged(*flags):
        words = [sys.executable, "-m", "consensus.cli", "serve", "shop:create", *flags]
        result = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, timeout=100)
        return result.stderr.splitlines()[0]

    (tmp_path / "shop.py").write_text(
        "import logging\n"
        "logging.getLogger('shop').debug('hidden')\n"
        "logging.getLogger('shop').info('sold %s', 'tea', extra={'cups': 2})\n"
    )
    assert re.fullmatch(r"\d{4}-.* \[info +\] sold tea +\[shop\] cups=2", logged())
    record = json.loads(logged("--log-format=json"))
    assert record.pop("cups") == 2
    assert record.pop("ts")
    assert record == {"level": "info", "logger": "shop", "msg": "sold tea"}
