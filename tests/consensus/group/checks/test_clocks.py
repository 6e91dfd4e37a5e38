"""Code that only happens to run during a command may read a clock."""

import gc
import signal
import time
import weakref
from functools import partial

import pytest

from consensus import MethodMachine
from consensus.group.checks.clocks import watch_calls


class Machine(MethodMachine):
    """Makes this module the program."""


def collector_callback(read):
    gc.callbacks.append(callback := lambda phase, info: read())
    try:
        gc.collect(0)
    finally:
        gc.callbacks.remove(callback)


def destructor(read):
    class Resource:
        def __del__(self):
            read()

    Resource()


def finalizer(read):
    weakref.finalize(set(), read)


def weak_reference(read):
    target = set()
    reference = weakref.ref(target, lambda _: read())
    del target
    assert reference() is None


def abandoned_generator(read):
    def rows():
        try:
            yield
        finally:
            read()

    next(rows())


def signal_handler(read):
    previous = signal.signal(signal.SIGINT, partial(lambda call, *_: call(), read))
    try:
        signal.raise_signal(signal.SIGINT)
    finally:
        signal.signal(signal.SIGINT, previous)


@pytest.mark.parametrize(
    "interrupt",
    [
        collector_callback,
        destructor,
        finalizer,
        weak_reference,
        abandoned_generator,
        signal_handler,
    ],
)
def test_a_clock_is_a_mistake_only_if_the_command_reads_it(interrupt):
    times = []

    def read(*_):
        times.append(time.time())

    with watch_calls(Machine) as mistakes:
        interrupt(read)
        assert times and not mistakes
        read({"generation": 1}, weakref.ref(Machine), None)
    assert len(mistakes) == 1
