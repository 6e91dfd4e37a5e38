"""Each usual set-up of logging gets the program's records and the member's warnings in each host.

A set-up changes its whole process, so each runs in new ones. It writes to ``SINK``, which a query
returns.
"""

import contextlib
import importlib.util
import json
import subprocess
import sys

import httpx
import pytest

from consensus.hosting.localgroup import NAMES
from consensus.launcher.ports import free_addresses
from consensus.launcher.processes import spawn, stop_all
from tests.consensus.console.programs import TIMEOUT_S, raftyard
from tests.interop import unavailable
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

SETUPS = {
    "basicConfig": """
logging.basicConfig(stream=SINK, level=logging.INFO)
""",
    "hasHandlers": """
if not logging.getLogger().hasHandlers():
    handler = logging.StreamHandler(SINK)
    handler.setFormatter(Stamped())
    logging.getLogger().addHandler(handler)
log.setLevel(logging.INFO)
""",
    "dictConfig": """
logging.config.dictConfig({
    "version": 1,
    "formatters": {"stamped": {"()": Stamped}},
    "handlers": {"sink": {"()": lambda: logging.StreamHandler(SINK), "formatter": "stamped"}},
    "loggers": {__name__: {"level": "INFO"}},
    "root": {"handlers": ["sink"]},
})
""",
    "structlog": """
import structlog
assert not structlog.is_configured()
renderers = [stamp, structlog.processors.JSONRenderer()]
structlog.configure(renderers, logger_factory=structlog.WriteLoggerFactory(SINK))
log = structlog.get_logger()
""",
    "structlog-to-logging": """
import structlog
logging.basicConfig(stream=SINK, level=logging.INFO)
renderers = [stamp, structlog.stdlib.render_to_log_kwargs]
structlog.configure(renderers, logger_factory=structlog.stdlib.LoggerFactory())
log = structlog.get_logger()
""",
    "sentry": """
import sentry_sdk
from sentry_sdk.integrations.logging import LoggingIntegration

class InMemory(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            print(event["logentry"]["message"], file=SINK)

sentry_sdk.init(
    transport=InMemory(),
    before_send=lambda event, hint: stamp(None, "", event),
    default_integrations=False,
    integrations=[LoggingIntegration(event_level=logging.INFO)],
)
log.setLevel(logging.INFO)
""",
}
PROGRAM = """
import datetime, io, logging.config
from consensus import MethodMachine, command, query

SINK = io.StringIO()
log = logging.getLogger(__name__)

class Stamped(logging.Formatter):
    def format(self, record):
        return f"{datetime.datetime.now()} {record.getMessage()}"

def stamp(logger, method, event):
    return event | {"at": datetime.datetime.now().isoformat()}

SETUP

class Shop(MethodMachine):
    @command
    def sell(self):
        log.info("sold tea")

    @command
    def fail(self):
        raise ValueError

    @query
    def logged(self):
        return SINK.getvalue()
"""
EMBEDDED = """
import pytest
from consensus import Replica
from shop import SINK, Shop

def check(shop):
    SINK.truncate(SINK.seek(0))
    shop.sell()
    with pytest.raises(ValueError):
        shop.fail()
    assert "sold tea" in shop.logged()
    assert "a command raised an exception" in shop.logged()

def test_replica(tmp_path):
    replica = Replica("ADDRESS", [], tmp_path, timeout_s=90)
    shop = replica.replicate(Shop())
    with replica:
        check(shop)

def test_fixture(replica_group):
    check(replica_group(Shop, size=1).proxy(Shop))
"""
WARNING = "a command raised an exception"


def source_of(setup):
    if setup == "sentry" and not importlib.util.find_spec("sentry_sdk"):
        unavailable("sentry-sdk is not installed")
    return SETUPS[setup]


@pytest.fixture(params=SETUPS)
def setup(request, tmp_path):
    (tmp_path / "shop.py").write_text(PROGRAM.replace("SETUP", source_of(request.param)))
    return request.param


def post(address, route, method):
    url, call = f"http://{address}/{route}", {"method": method, "args": {}}
    return httpx.post(url, json=call, timeout=TIMEOUT_S, trust_env=False, verify=False).text


def test_under_serve(setup, tmp_path):
    peer, client = free_addresses(2)
    command = [sys.executable, "-m", "consensus.cli", "serve", "shop:Shop", "--log-format=json"]
    command += [f"--listen-peer-urls=http://{peer}", f"--listen-client-urls=http://{client}"]
    process = spawn(command, tmp_path / "output", {}, tmp_path)

    def is_ready():
        assert process.poll() is None, (tmp_path / "output").read_text()
        with contextlib.suppress(httpx.TransportError):
            return httpx.get(f"http://{client}/readyz", trust_env=False, verify=False).is_success

    try:
        wait_until_sync(is_ready, TIMEOUT_S)
        for method in "sell", "fail":
            post(client, "propose", method)
        logged = post(client, "query", "logged")
    finally:
        stop_all([process])
    shown = [json.loads(line)["msg"] for line in (tmp_path / "output").read_text().splitlines()]
    assert (logged.count("sold tea"), logged.count(WARNING)) == (1, 1)
    assert shown.count("sold tea") == (setup == "sentry")  # it adds no handler
    is_structlog = setup.startswith("structlog")
    assert (shown.count("ready"), shown.count(WARNING)) == (not is_structlog,) * 2
    assert ("ready" in logged) == is_structlog


@pytest.mark.parametrize("setups", [[*SETUPS][:3], [*SETUPS][3:]], ids="+".join)
def test_under_dev(setups, tmp_path):
    """Each of the three members has another set-up, which saves two thirds of the processes."""
    sources = {name: source_of(each) for name, each in zip(NAMES, setups, strict=True)}
    choice = f"for word in sys.argv: exec({sources!r}.get(word, ''))"
    (tmp_path / "shop.py").write_text(PROGRAM.replace("SETUP", f"import sys\n{choice}"))
    show_endpoints = "--", "sh", "-c", 'echo "at $RAFTYARD_ENDPOINTS"'
    with raftyard(tmp_path, "dev", "shop:Shop", *show_endpoints) as console:
        endpoints = console.wait_for(r"\nat (\S+)\n")[1].split(",")
        for method in "sell", "fail":
            console.call("command", method=method)
        logs = [post(endpoint, "query", "logged") for endpoint in endpoints]
        assert [(each.count("sold tea"), each.count(WARNING)) for each in logs] == [(1, 1)] * 3
        console.wait_for("ValueError")
        if "sentry" in setups:  # it adds no handler
            console.wait_for("sold tea")
        assert console.output.count("sold tea") == ("sentry" in setups)
        assert "deterministic" not in console.output


def test_under_a_replica_and_the_fixture(setup, tmp_path, monkeypatch):
    (tmp_path / "test_shop.py").write_text(EMBEDDED.replace("ADDRESS", *free_addresses(1)))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    # The handlers of pytest itself would disable ``basicConfig``.
    command = [sys.executable, "-m", "pytest", "-p", "no:logging", "-p", "consensus.pytest_plugin"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=240)
    assert "2 passed" in done.stdout, done.stdout + done.stderr


def test_dev_shows_a_record_once_in_the_format_of_the_program(tmp_path):
    setup = 'logging.basicConfig(level=logging.INFO, format="own: %(message)s")'
    (tmp_path / "shop.py").write_text(PROGRAM.replace("SETUP", setup))
    with raftyard(tmp_path, "dev", "shop:Shop") as console:
        for method in "sell", "fail":
            console.call("command", method=method)
        console.wait_for("ValueError")
        assert console.output.count("sold tea") == console.output.count("own: sold tea") == 1
