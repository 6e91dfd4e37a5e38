"""Spans in the real OpenTelemetry SDK. ``traced_program`` has the assertions."""

import os
import subprocess
import sys

import pytest

from tests.examples.running import ROOT

pytestmark = pytest.mark.slow

WITHOUT_TRACING = """
import sys
from consensus import with_options
from consensus.testing import ReplicaGroup
from tests.consensus.calls.desk import Desk

with ReplicaGroup(Desk, size=1) as group:
    given = {"traceparent": f"00-{7:032x}-{8:016x}-01"}
    assert with_options(group.proxy(Desk), metadata=given).sign() == given
assert not any(name.startswith("opentelemetry") for name in sys.modules)
"""

WITHOUT_PROVIDER = """
import asyncio, sys
import opentelemetry.trace
from consensus.testing import ReplicaGroup
from tests.consensus.calls.desk import Desk

with ReplicaGroup(Desk, size=1) as group:
    desk, files = group.proxy(Desk), set()
    sys.setprofile(lambda frame, *_: files.add(frame.f_code.co_filename))
    desk.sign()
    asyncio.run(desk.sign.aio())
    sys.setprofile(None)
assert any(name.endswith("proxies.py") for name in files)
assert not any("/opentelemetry/" in name or name.endswith("tracing.py") for name in files), files
"""


def run(*arguments, **variables):
    inherited = {k: each for k, each in os.environ.items() if not k.startswith("OTEL_")}
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=ROOT,
        env=inherited | variables,
        capture_output=True,
        text=True,
        timeout=240,
    )
    assert done.returncode == 0, done.stderr
    return done.stderr


def scenarios(*names, **variables):
    return run("-m", "tests.consensus.calls.traced_program", *names, **variables)


def test_one_trace_covers_request_members_and_consumer_across_a_failover():
    scenarios("failover")


def test_spans_are_not_repeated_have_no_data_and_cannot_fail_a_call():
    assert scenarios("replays", "contents", "broken_setup").count("a span was lost") == 1


def test_a_variable_turns_the_spans_off():
    scenarios("turned_off", RAFTYARD_TRACING="0")


@pytest.mark.new_interpreter
def test_a_program_without_opentelemetry_does_not_import_it():
    run("-c", WITHOUT_TRACING)


def test_calls_run_no_tracing_code_until_a_provider_is_set():
    run("-c", WITHOUT_PROVIDER)
