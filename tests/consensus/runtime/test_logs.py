"""Library code logs through ``logging``, which only a program or a server configures."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import json
import logging
import pickle
import re
import socket
import ssl
import subprocess
import sys
from pathlib import Path

import pytest
import structlog
import uvloop

from consensus.runtime.logs import get_logger, log_loop_error
from consensus.runtime.serverlog.serve import ServerLog
from tests.counting import lines_of
from tests.logs import capture_logs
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


def test_the_manual_shows_how_structlog_gets_the_fields() -> None:
    manual = (Path(__file__).parents[3] / "docs/library/MONITORING.md").read_text()
    (setup,) = [it for it in re.findall(r"```python\n(.*?)```", manual, re.S) if "structlog" in it]
    out, error = run_program(f"{setup}logging.getLogger('shop').warning('sold %s', 'tea')")
    assert out == ""
    assert [*map(json.loads, error.splitlines())] == [
        {"event": "sold tea", "level": "warning"},
        {"event": "a detail", "level": "info", "size": 1},
        {"event": "a problem", "level": "warning", "peer": "b", "index": 7},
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


def test_a_record_can_be_pickled_whatever_its_fields_are(caplog) -> None:
    log.warning("a problem", reason=lambda: None)
    assert pickle.loads(pickle.dumps(caplog.records[0])).msg == caplog.messages[0]


def test_a_handler_that_fails_does_not_reach_the_caller(caplog, monkeypatch) -> None:
    broken = logging.Handler()  # its ``emit`` raises an exception
    monkeypatch.setattr(logging.root, "handlers", [*logging.root.handlers, broken])
    log.error("kept", size=1)
    assert caplog.messages == ["kept size=1"]


@pytest.mark.parametrize("name", ["name", "args", "self", "msg", "event", "level", "ts"])
def test_no_name_of_a_field_loses_a_part_of_a_line(capfd, name) -> None:
    with contextlib.closing(ServerLog(form="json")):
        log.warning("a problem", **{name: "b"}, index=7)
    line = json.loads(capfd.readouterr().out)
    assert line.pop("ts") != "b"
    assert line.pop(f"{name}_" if f"{name}_" in line else name) == "b"
    assert line == {"msg": "a problem", "level": "warning", "index": 7}


@pytest.mark.slow
def test_a_server_keeps_the_message_and_the_default_level_of_a_program() -> None:
    server = "from consensus.runtime.serverlog.serve import ServerLog\n"
    server += "with ServerLog(form='json').loading_program():\n"
    _, error = run_program(f"{server} logging.root.warning('sold', extra=dict(event='sale'))")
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


def test_a_server_formats_the_records_of_a_program_without_a_setup(capfd, monkeypatch) -> None:
    with server_without_setup(monkeypatch):
        logging.info("sold tea")
        structlog.get_logger().info("sold coffee")
        structlog.get_logger().debug("hidden")
    out, error = capfd.readouterr()
    assert re.fullmatch(r"[-\d: ]+\[info +\] sold tea +\[root\] *\n", error)
    assert re.fullmatch(r"[-\d: ]+\[info +\] sold coffee *\n", out)


def test_a_program_cannot_silence_the_output_of_a_server(capfd, monkeypatch) -> None:
    monkeypatch.setattr(logging.getLogger("consensus.example"), "disabled", True)  # as dictConfig
    with server_without_setup(monkeypatch):
        log.info("a detail")
    assert "a detail" in capfd.readouterr().out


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


@pytest.mark.parametrize(
    ("caller", "level"), [("uvloop/sslproto.pyx", "DEBUG"), ("shop.py", "ERROR")]
)
def test_uvloops_read_of_an_aborted_connection_is_no_error(caplog, caller, level):
    """The race cannot be forced, so these functions have the file names of uvloop's traceback."""
    names = {}
    exec(compile("def write(): raise RuntimeError", "uvloop/handles/handle.pyx", "exec"), names)
    read = "try: write()\nexcept RuntimeError as error: context = {'exception': error}"
    exec(compile(read, caller, "exec"), names)
    with caplog.at_level("DEBUG"):
        log_loop_error(None, names["context"])
    assert [record.levelname for record in caplog.records] == [level]
