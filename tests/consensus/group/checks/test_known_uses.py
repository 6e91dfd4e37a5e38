"""A warning says that commands use a variable only if their code shows it."""

import queue
import re
import types

import pytest

from consensus import MethodMachine, Node, command
from consensus.engines.local import LocalEngine
from tests.logs import capture_logs
from tests.message_limits import WORDS_MAX

JOBS = queue.Queue()
total = 0


def count():
    global total
    total += 1


class Web:
    outbox = queue.Queue()

    @staticmethod
    def send():
        JOBS.put(1)


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        (lambda self: Web.outbox.put(1), ["Shop use it"]),
        (lambda self: Web.send(), ["Shop use it"]),
        (lambda self: count(), ["Shop use it"]),
        (lambda self: Web and types.SimpleNamespace(outbox=1).outbox, ["Shop may use it"]),
        (lambda self: getattr(Web, str(1), None), ["Shop may use it"] * 2),
        (lambda self: getattr(Web, "name", None), []),
        (lambda self: getattr(Web, "outbox", None).put(1), ["Shop may use it"]),
        (lambda self: setattr(Web, "last", object()), ["Shop may use it"]),
    ],
)
async def test_a_warning_says_whether_the_use_is_only_assumed(action, expected):
    class Shop(MethodMachine):
        act = command(action)

    with capture_logs() as logs:
        async with Node(Shop(), LocalEngine()) as node:
            assert "failed" not in str((await node.propose(Shop.encode("act"))).result)
    warnings = [each["event"] for each in logs if each["log_level"] == "warning"]
    assert all(len(text.split()) <= WORDS_MAX for text in warnings)
    assert re.findall("Shop (?:may )?use it", str(warnings)) == expected
