"""An exception in the caller's thread reaches the caller, and ends neither client nor replica."""

import contextlib
import gc
import itertools
import signal
import sys
from concurrent.futures import Future
from functools import partial
from threading import Thread

import pytest

from consensus import SyncClient, proxy, with_options
from tests.consensus.calls.ledger import Ledger

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")

WAIT_S = 100
CALLS = {
    "command": lambda ledger: partial(ledger.book, "interrupted"),
    "query": lambda ledger: partial(ledger.balance, "a"),
    "local": lambda ledger: partial(with_options(ledger, consistency="serializable").balance, "a"),
}


@pytest.fixture(autouse=True)
def deferred_collection():
    """Collect garbage only at the end of the test, while the warning is still ignored.

    Python would ignore an exception that is injected into a finalizer. It also fails to issue the
    warning if it collects a coroutine inside a named tuple's constructor, which has no builtins.
    """
    gc.disable()
    yield
    gc.collect()
    gc.enable()


@pytest.fixture(params=["replica", "client"])
def ledger(request, member):
    member.ledger.book("a", 0)
    if request.param == "replica":
        yield member.ledger
    else:
        with SyncClient(member.address) as client:
            yield proxy(client, Ledger, timeout_s=WAIT_S)
            assert not client._get_dispatcher()._users


def in_new_thread(function, *arguments):
    """Return the result of a function, and fail if it hangs."""
    outcome = Future()

    def run():
        try:
            outcome.set_result(function(*arguments))
        except BaseException as error:
            outcome.set_exception(error)

    Thread(target=run, daemon=True).start()
    return outcome.result(WAIT_S)


def interrupt(call, line, kind):
    """Raise before the line with this count; return its place, and what the caller has caught."""
    lines = itertools.count()
    place = caught = None

    def trace(frame, event, _):
        nonlocal place
        if event == "line" and next(lines) == line:
            place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
            raise kind("injected")
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    except BaseException as error:
        caught = error
    finally:
        sys.settrace(previous)
    return place, caught


@pytest.mark.slow
@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeoutError, RuntimeError, ValueError])
@pytest.mark.parametrize("name", CALLS)
def test_an_exception_at_each_line_reaches_the_caller(ledger, name, kind):
    call = CALLS[name](ledger)
    lost = []

    def run():
        for line in range(10_000):
            call()
            place, caught = interrupt(call, line, kind)
            if place is None:
                assert caught is None
                return line
            if not (isinstance(caught, kind) and "injected" in str(caught)):
                lost.append((place, caught))
            assert in_new_thread(ledger.book, "a") == line + 1, place
        pytest.fail("the call does not end")

    # A serializable query runs in its caller's thread, unless that thread has a signal handler.
    previous = signal.signal(signal.SIGUSR2, lambda *_: None)
    try:
        lines = in_new_thread(run) if kind is KeyboardInterrupt else run()
    finally:
        signal.signal(signal.SIGUSR2, previous)
    assert lines > 30
    assert lost == []


@pytest.mark.slow_variants
@pytest.mark.parametrize("name", CALLS)
def test_a_stack_overflow_at_each_depth_ends_only_that_call(ledger, name):
    call = CALLS[name](ledger)

    def call_at(depth):
        return call_at(depth - 1) if depth else call()

    def run():
        for failures in range(200):
            call()
            with contextlib.suppress(RecursionError):
                call_at(sys.getrecursionlimit() - failures)
                return failures
            assert in_new_thread(ledger.book, "a") == failures + 1
        pytest.fail("the call never succeeds")

    assert in_new_thread(run) > 5
