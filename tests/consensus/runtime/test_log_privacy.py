"""Tools that print local variables find no arguments or stored values in the library's events."""

import contextlib
import errno
import functools
import io
import itertools
import json
import logging
import secrets
import socket
import sqlite3
import ssl
import traceback

import lmdb
import pytest
import structlog

from consensus import ConsensusError, MethodMachine, Refused, Replica, command, migration
from consensus.launcher.ports import free_addresses
from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.runtime.logs import get_logger
from consensus.statemachine import run_steps, snapshot_error
from consensus.testing.machines import RecordingMachine
from tests.interop import unavailable
from tests.waiting import wait_until_sync

log = get_logger("consensus.example")
CARD = secrets.token_hex(6)
"""Random, because the tools also print source code."""


@pytest.fixture
def sentry():
    """Return a function that returns all events as a string."""
    try:
        import sentry_sdk
        from sentry_sdk.integrations.logging import LoggingIntegration
    except ImportError:
        unavailable("sentry-sdk is not installed")
    events = []

    class InMemory(sentry_sdk.transport.Transport):
        def capture_envelope(self, envelope):
            events.append(envelope.get_event())

    client = sentry_sdk.Client(
        transport=InMemory(),
        attach_stacktrace=True,
        default_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.WARNING)],
    )
    sentry_sdk.get_global_scope().set_client(client)
    yield lambda: json.dumps(events)
    sentry_sdk.get_global_scope().set_client(None)
    client.close()


@pytest.fixture
def rich():
    output = io.StringIO()
    formatter = structlog.dev.RichTracebackFormatter(show_locals=True, width=200, extra_lines=0)
    renderer = structlog.dev.ConsoleRenderer(colors=False, exception_formatter=formatter)
    handler = logging.StreamHandler(output)
    handler.setFormatter(structlog.stdlib.ProcessorFormatter(renderer))
    logging.root.addHandler(handler)
    yield output.getvalue
    logging.root.removeHandler(handler)


@pytest.fixture(params=["sentry", pytest.param("rich", marks=pytest.mark.slow)])
def logged(request):
    return request.getfixturevalue(request.param)


def charge(card):
    try:
        {}[card]
    except KeyError as error:
        error.add_note(card)
        raise OSError(errno.ENOENT, card, card) from error


class Wallets(MethodMachine):
    def __init__(self):
        self.cards = []

    @command
    def add(self, card: str):
        self.cards.append(card)

    @command
    def reject(self, card: str):
        raise ValueError(card)


def member(machine, directory, address):
    replica = Replica(address, [], directory, timeout_s=60)
    return replica, replica.replicate(machine, name="wallets")


def test_a_logged_exception_has_its_places_and_leads_to_no_variable(caplog):
    try:
        charge(CARD)
    except OSError as error:
        original = error
        log.exception("a charge failed")
    copy = caplog.records[0].exc_info[1]
    for ours, theirs in (copy, original), (copy.__cause__, original.__cause__):
        places = traceback.extract_tb(ours.__traceback__)
        assert [*map(tuple, places)] == [*map(tuple, traceback.extract_tb(theirs.__traceback__))]
        for frame, _ in traceback.walk_tb(ours.__traceback__):
            assert (dict(frame.f_locals), frame.f_back) == ({}, None)
            assert frame.f_globals == {"__name__": __name__}
    assert "FileNotFoundError: No such file" in caplog.text and CARD not in caplog.text
    assert original.__traceback__.tb_next.tb_frame.f_locals["card"] == CARD


def test_groups_and_cycles_of_causes_are_logged(caplog):
    error = KeyError(CARD)
    error.__cause__ = ExceptionGroup(CARD, [error])
    log.error("tasks failed", exc_info=error.__cause__)
    assert "KeyError" in caplog.text and CARD not in caplog.text


@pytest.mark.parametrize("halts", [False, True])
def test_a_failed_command(logged, tmp_path, halts):
    class Machine(Wallets, halt_on_error=halts):
        pass

    replica, wallets = member(Machine(), tmp_path, *free_addresses(1))
    with replica, pytest.raises(ConsensusError if halts else ValueError):
        wallets.reject(CARD)
    assert "ValueError" in logged() and CARD not in logged()


def test_a_plain_machine_that_halts_with_a_refusal(sentry, tmp_path):
    class Plain(RecordingMachine):
        def apply(self, entry):
            raise Refused(entry.command.decode())

    replica = Replica(*free_addresses(1), [], tmp_path, timeout_s=60)
    caller = replica.replicate(Plain())
    with replica, pytest.raises(ConsensusError):
        caller.propose(CARD.encode())
    assert "node halted" in sentry() and CARD not in sentry()


def test_a_failed_migration(logged, tmp_path):
    class Upgraded(Wallets, version=2, renamed_from="Wallets"):
        @migration(2)
        def split_dates(self):
            for card in self.cards:
                _number, _expiry = card.split("/")

    (address,) = free_addresses(1)
    replica, wallets = member(Wallets(), tmp_path, address)
    with replica:
        wallets.add(CARD)
    with member(Upgraded(), tmp_path, address)[0]:
        wait_until_sync(lambda: "a migration has failed" in logged(), 60)
    assert "split_dates" in logged() and CARD not in logged()


def test_a_failed_callback_in_a_loop_of_the_library(logged):
    thread = LoopThread("test")
    try:
        thread.loop.call_soon_threadsafe(charge, CARD)
        wait_until_sync(lambda: "FileNotFoundError" in logged(), 60)
    finally:
        thread.close()
    assert CARD not in logged()


def test_the_events_of_the_program_keep_their_variables(sentry):
    def report(logger, card):
        logger.error("declined")

    report(log, CARD)
    assert "declined" in sentry() and CARD not in sentry()
    report(logging.getLogger("shop"), CARD)
    assert CARD in sentry()


def logged_summary(caplog, function, *arguments, is_internal):
    """Log the error of a function that the library calls, either directly or from a program."""
    with pytest.raises(Exception) as raised:
        run_steps(itertools.starmap(function, [arguments]))
    log.error(
        "failed",
        exc_info=raised.value.with_traceback(raised.tb.tb_next if is_internal else raised.tb),
    )
    return str(caplog.records[-1].exc_info[1])


@pytest.mark.parametrize("is_internal", [False, True])
def test_errors_of_the_host_keep_their_reason(caplog, tmp_path, is_internal):
    summary = functools.partial(logged_summary, caplog, is_internal=is_internal)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        text = summary(socket.create_server, taken.getsockname())
    assert "already in use" in text and ("127.0.0.1" in text) == is_internal
    text = summary(open, tmp_path / CARD)
    assert "No such file" in text and (CARD in text) == is_internal
    assert "no_such_module" in summary(__import__, "no_such_module")
    with contextlib.closing(sqlite3.connect(":memory:")) as database:
        database.execute("PRAGMA max_page_count = 1")
        assert "SQLITE_FULL" in summary(database.execute, "CREATE TABLE cards (number)")
    with lmdb.open(str(tmp_path), map_size=2**16) as store:
        text = summary(store.begin(write=True).put, CARD.encode(), bytes(2**20))
    assert text.startswith("MapFullError") and ("limit reached" in text) == is_internal
    text = summary(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain, __file__)
    assert "PEM" in text if is_internal else text == "SSLError"
    assert summary(int, f"card {CARD}") == "ValueError"


class Card:
    def __init__(self, number, failing_hook):
        self.number, self.failing_hook = number, failing_hook

    def check(self, hook):
        if hook == self.failing_hook:
            raise TypeError(self.number)

    def __getstate__(self):
        self.check("__getstate__")
        return [self.number, self.failing_hook]

    def __setstate__(self, state):
        self.number, self.failing_hook = state
        self.check("__setstate__")


class CardWallets(Wallets, halt_on_error=True):
    @command
    def add(self, card: str, failing_hook: str):
        self.cards.append(Card(card, failing_hook))
        if failing_hook == "command":
            charge(card)

    def dump_state(self):
        for card in self.cards:
            card.check("dump_state")
        return self.cards

    def load_state(self, state):
        self.cards = state


def test_a_failed_snapshot_does_not_quote_a_file_name_of_the_program(tmp_path):
    with pytest.raises(FileNotFoundError) as raised:
        (tmp_path / CARD).read_bytes()
    text = str(snapshot_error("Wallets", raised.value))
    assert text == "Wallets.snapshot: FileNotFoundError: No such file or directory"


@pytest.mark.parametrize("hook", ["__getstate__", "__setstate__", "dump_state", "command"])
def test_problems_and_halts_do_not_quote_the_errors_of_hooks(caplog, tmp_path, hook):
    replica, wallets = member(CardWallets(), tmp_path, *free_addresses(1))
    with replica, pytest.raises((TypeError, ConsensusError)):
        wallets.add(CARD, hook)
        replica.save_snapshot()
    assert __file__ in caplog.text and CARD not in caplog.text
