"""Each usual set-up of logging gets the program's records and the member's warnings in each host.

A set-up changes its whole process, so each runs in new ones. They are forked, because imports would
take most of the time. A set-up writes to ``SINK``, which a query returns.
"""

import contextlib
import importlib.util
import json
import subprocess
import sys

import httpx
import pytest

from consensus.console.journal import JournalReader
from consensus.launcher.ports import free_addresses
from consensus.launcher.processes import spawn, stop_all
from tests.consensus.console.programs import TIMEOUT_S, raftyard
from tests.interop import unavailable
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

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
handler = logging.StreamHandler(SINK)
handler.setFormatter(structlog.stdlib.ProcessorFormatter(renderers[1], foreign_pre_chain=[stamp]))
logging.getLogger().addHandler(handler)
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
import contextlib, importlib, multiprocessing, pathlib
import pytest
import consensus.engines.native.engine, consensus.testing.group, structlog
from consensus import Replica
from consensus.launcher.ports import free_addresses

def check(program, shop, sales=1):
    program.SINK.truncate(program.SINK.seek(0))
    shop.sell()
    with pytest.raises(ValueError):
        shop.fail()
    logged = shop.logged()
    assert (logged.count("sold tea"), logged.count("a command raised an exception")) == (sales, 1)

def use_both(name, directory, replica_group):
    program = importlib.import_module(name)
    replica = Replica(*free_addresses(1), [], directory, timeout_s=90)
    shop = replica.replicate(program.Shop())
    with replica:
        check(program, shop)
    with contextlib.ExitStack() as ending:  # the fixture's teardown runs only in the parent
        group = ending.push(replica_group(program.Shop, size=1))
        # The checking mode runs a command twice, and only ``logging`` omits the second record.
        check(program, group.proxy(program.Shop), sales=2 if name == "shop_structlog" else 1)

@pytest.mark.parametrize("name", [path.stem for path in pathlib.Path().glob("shop_*.py")])
def test_setup(name, tmp_path, replica_group):
    arguments = name, tmp_path, replica_group
    forking = multiprocessing.get_context("fork")
    child = forking.Process(target=use_both, args=arguments, daemon=True)
    child.start()
    child.join(120)
    assert child.exitcode == 0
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


def serve_calls(tmp_path, *program):
    """Return what the set-up has got from a member that has run both commands."""
    peer, client = free_addresses(2)
    command = [sys.executable, "-m", *program, "serve", "shop:Shop", "--log-format=json"]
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
        return post(client, "query", "logged")
    finally:
        stop_all([process])


def test_under_serve(setup, tmp_path):
    logged = serve_calls(tmp_path, "consensus.cli")
    shown = [json.loads(line)["msg"] for line in (tmp_path / "output").read_text().splitlines()]
    assert (logged.count("sold tea"), logged.count(WARNING)) == (1, 1)
    assert shown.count("sold tea") == (setup == "sentry")  # it adds no handler
    assert (shown.count("ready"), shown.count(WARNING)) == (1, 1)
    assert "ready" not in logged


def test_in_a_member_of_dev(setup, tmp_path):
    """The terminal of ``dev`` shows the journal. The last test runs the whole command."""
    (tmp_path / "stamps").mkdir()
    journal = JournalReader(tmp_path / "journal")
    logged = serve_calls(tmp_path, "consensus.console.member", "journal", "stamps", "label")
    shown = "\n".join(journal.read()[0])
    assert (logged.count("sold tea"), logged.count(WARNING)) == (1, 1)
    assert shown.count("sold tea") == (setup == "sentry")  # it adds no handler
    assert "ValueError" in shown
    assert "deterministic" not in shown


def test_under_a_replica_and_the_fixture(tmp_path, monkeypatch):
    for setup in SETUPS:
        source = PROGRAM.replace("SETUP", source_of(setup))
        (tmp_path / f"shop_{setup.replace('-', '_')}.py").write_text(source)
    (tmp_path / "test_shop.py").write_text(EMBEDDED)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    # The handlers of pytest itself would disable ``basicConfig``.
    command = [sys.executable, "-m", "pytest", "-p", "no:logging", "-p", "consensus.pytest_plugin"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=240)
    assert f"{len(SETUPS)} passed" in done.stdout, done.stdout + done.stderr


def test_dev_shows_a_record_once_in_the_format_of_the_program(tmp_path):
    setup = 'logging.basicConfig(level=logging.INFO, format="own: %(message)s")'
    (tmp_path / "shop.py").write_text(PROGRAM.replace("SETUP", setup))
    with raftyard(tmp_path, "dev", "shop:Shop") as console:
        for method in "sell", "fail":
            console.call("command", method=method)
        console.wait_for("ValueError")
        assert console.output.count("sold tea") == console.output.count("own: sold tea") == 1
