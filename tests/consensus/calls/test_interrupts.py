"""An exception in the caller's thread reaches the caller, and ends neither client nor replica."""

import contextlib
import gc
import itertools
import sys
from concurrent.futures import Future
from functools import partial
from threading import Thread

import pytest

from consensus import SyncClient, proxy, with_options
from tests.consensus.calls.ledger import Ledger

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")

WAIT_S = 100
RUNS_QUERY = "MemoryQueries._answer.<locals>.run"
CALLS = {
    "command": lambda ledger: partial(ledger.book, "interrupted"),
    "query": lambda ledger: partial(ledger.balance, "a"),
    "local": lambda ledger: partial(with_options(ledger, consistency="serializable").balance, "a"),
}


@pytest.fixture(params=["replica", "client"])
def ledger(request, member):
    member.ledger.book("a", 0)
    if request.param == "replica":
        yield member.ledger
    else:
        with SyncClient(member.address) as client:
            yield proxy(client, Ledger, timeout_s=WAIT_S)
            assert not client._get_dispatcher()._users
    gc.collect()  # while the warning is ignored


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
        # An error of a query repeats it in the member. Of all signal handlers, only Python's own
        # for Ctrl-C can interrupt a query.
        in_query = RUNS_QUERY in (frame.f_code.co_qualname, frame.f_back.f_code.co_qualname)
        if in_query and kind is not KeyboardInterrupt:
            return None
        if event == "line" and next(lines) == line:
            place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
            raise kind("injected")
        return trace

    previous = sys.gettrace()
    gc.disable()  # Python ignores exceptions in finalizers
    sys.settrace(trace)
    try:
        call()
    except BaseException as error:
        caught = error
    finally:
        sys.settrace(previous)
        gc.enable()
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

    # Queries do not run in the main thread while pytest has a signal handler.
    assert in_new_thread(run) > 30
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
