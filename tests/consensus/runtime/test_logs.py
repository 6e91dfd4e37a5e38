"""Library code logs through ``logging`` until the program configures structlog."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import logging
import socket
import ssl
import subprocess
import sys

import pytest
import structlog
import uvloop
from structlog.testing import capture_logs

from consensus.runtime.logs import get_logger, log_loop_error
from consensus.runtime.serverlog import ServerLog
from tests.counting import lines_of
from tests.waiting import wait_until

log = get_logger("consensus.example")


def run_program(code: str) -> tuple[str, str]:
    """Run a program that logs one info and one warning; return standard output and error."""
    code = (
        "import logging, sys, structlog\n"
        "from consensus.runtime.logs import get_logger\n"
        f"{code}\n"
        "log = get_logger('consensus.example')\n"
        "log.info('a detail', size=1)\n"
        "log.warning('a problem', peer='b', index=7)\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout, done.stderr


def test_warnings_reach_standard_error_of_an_unconfigured_program() -> None:
    assert run_program("") == ("", "a problem peer='b' index=7\n")


@pytest.mark.slow
def test_a_program_silences_the_library_with_logging() -> None:
    assert run_program("logging.disable(logging.CRITICAL)") == ("", "")
    assert run_program("logging.getLogger('consensus').setLevel(logging.ERROR)") == ("", "")


def test_the_structlog_configuration_of_a_program_is_used() -> None:
    out, error = run_program(
        "structlog.configure(processors=[structlog.processors.JSONRenderer()],"
        " logger_factory=structlog.PrintLoggerFactory(sys.stderr))"
    )
    assert out == ""
    assert error.splitlines() == [
        '{"size": 1, "event": "a detail"}',
        '{"peer": "b", "index": 7, "event": "a problem"}',
    ]


def test_records_name_the_line_that_logged(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.DEBUG, "consensus.example"):
        log.debug("a detail")
        try:
            raise ValueError("broken")
        except ValueError:
            log.exception("failed", part="x")
    detail, failure = caplog.records
    assert (detail.name, detail.levelno) == ("consensus.example", logging.DEBUG)
    assert {record.filename for record in caplog.records} == {"test_logs.py"}
    assert failure.getMessage() == "failed part='x'"
    assert failure.exc_info is not None and str(failure.exc_info[1]) == "ValueError"


def test_captured_logs_leave_no_configuration_behind(caplog: pytest.LogCaptureFixture) -> None:
    with capture_logs() as captured:
        log.warning("inside", index=1)
    assert captured == [{"event": "inside", "index": 1, "log_level": "warning"}]
    assert caplog.records == []
    log.warning("outside")
    assert [record.getMessage() for record in caplog.records] == ["outside"]


def test_an_event_that_structlog_fails_to_write_goes_to_logging(caplog) -> None:
    def fail(*_: object) -> str:
        raise BrokenPipeError

    structlog.configure(processors=[fail])
    log.error("kept", size=1)
    assert caplog.messages == ["kept size=1"]


@pytest.mark.parametrize("name", ["name", "msg", "args", "message", "event", "self", "method_name"])
def test_no_name_of_a_field_loses_an_event(caplog, name) -> None:
    structlog.configure(
        [structlog.stdlib.render_to_log_kwargs],
        wrapper_class=structlog.stdlib.BoundLogger,
        logger_factory=structlog.stdlib.LoggerFactory(),
    )
    get_logger("consensus.example").warning("a problem", **{name: "b"}, index=7)
    (record,) = caplog.records
    assert (record.msg, getattr(record, f"{name}_"), record.index) == ("a problem", "b", 7)


@pytest.mark.slow
def test_a_server_keeps_the_message_and_the_default_level_of_a_program() -> None:
    server = "from consensus.runtime.serverlog import ServerLog\n"
    server += "with ServerLog(form='json').loading_program():\n"
    _, error = run_program(f"{server} logging.warning('sold', extra=dict(event='sale'))")
    assert json.loads(error).items() >= {"msg": "sold", "event_": "sale"}.items()
    out, error = run_program(f"{server} logging.basicConfig()\nlogging.info('hidden')")
    assert [json.loads(line)["msg"] for line in out.splitlines()] == ["a detail", "a problem"]
    assert error == "WARNING:consensus.example:a problem peer='b' index=7\n"
    _, error = run_program(
        f"{server} logging.basicConfig(); logging.getLogger('consensus').setLevel('INFO')"
    )
    assert "a detail" in error


@contextlib.contextmanager
def server_without_setup(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(logging.root, "handlers", [])
        patch.setattr(logging.root, "level", logging.root.level)
        with contextlib.closing(ServerLog()) as server:
            with server.loading_program():
                pass
            yield


def test_a_basic_config_after_the_start_takes_effect(capfd, monkeypatch) -> None:
    with server_without_setup(monkeypatch):
        logging.basicConfig(format="own: %(message)s")
        logging.getLogger("shop").info("hidden")
        logging.getLogger("shop").warning("sold")
    assert capfd.readouterr().err == "own: sold\n"


@pytest.mark.parametrize("handler", ["takes it", "has a level", "has a filter", "is elsewhere"])
def test_the_output_of_a_server_has_a_warning_once(capfd, monkeypatch, handler) -> None:
    own = logging.StreamHandler(sys.stderr if handler == "is elsewhere" else sys.stdout)
    own.setFormatter(logging.Formatter("own: %(message)s"))
    if handler == "has a level":
        own.setLevel(logging.ERROR)
    if handler == "has a filter":
        own.addFilter(logging.Filter("shop"))
    with server_without_setup(monkeypatch):
        logging.root.addHandler(own)
        log.warning("a problem")
    (line,) = capfd.readouterr().out.splitlines()
    assert "a problem" in line
    assert line.startswith("own: ") == (handler == "takes it")


def test_a_server_that_has_ended_leaves_no_settings(caplog) -> None:
    before = [*logging.root.handlers], logging.root.level, logging.lastResort
    with contextlib.closing(ServerLog()) as server, server.loading_program():
        pass
    assert (logging.root.handlers, logging.root.level, logging.lastResort) == before
    with caplog.at_level(logging.INFO):
        with capture_logs():
            log.info("captured")
        log.info("a detail")
    assert caplog.messages == ["a detail"]


def test_a_filtered_call_is_cheap() -> None:
    assert min(lines_of(lambda: log.debug("x", index=1)) for _ in range(2)) < 30


def test_messages_that_quote_requests_are_withheld(caplog: pytest.LogCaptureFixture) -> None:
    def read(password: str) -> int:
        return int(password)

    password = f"hunter{1 + 1}"
    try:
        read(password)
    except ValueError as error:
        log.error("a request failed", exc_info=error)
    assert "return int(password)" in caplog.text
    assert "MessageWithheld: ValueError" in caplog.text
    assert "hunter2" not in caplog.text


def test_a_connection_that_is_cancelled_as_its_handshake_fails_is_no_error():
    async def cancel_after(iterations):
        asyncio.get_running_loop().set_exception_handler(log_loop_error)
        own, other = socket.socketpair()
        other.shutdown(socket.SHUT_WR)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        with other:
            task = asyncio.create_task(
                asyncio.open_connection(sock=own, ssl=tls, server_hostname="a")
            )
            for _ in range(iterations):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        own.detach()  # uvloop closes it

    with capture_logs() as captured:
        for iterations in range(1, 6):
            uvloop.run(cancel_after(iterations))
        gc.collect()
    assert [entry for entry in captured if entry["event"].startswith("a callback")] == []


async def test_exceptions_of_callbacks_are_logged() -> None:
    def fail(_: str) -> None:
        raise ValueError("broken")

    loop = asyncio.get_running_loop()
    loop.set_exception_handler(log_loop_error)
    with capture_logs() as captured:
        loop.call_soon(fail, "hunter2")
        await wait_until(lambda: bool(captured))
    (entry,) = captured
    assert str(entry["exc_info"]) == "ValueError"
    assert "hunter2" not in str(entry)
