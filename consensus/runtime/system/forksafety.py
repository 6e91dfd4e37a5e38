"""Closes a member's files and connections in forked children.

``fork`` copies all descriptors, and the kernel holds a lock, port or connection until the last copy
is closed: a child that outlives a killed member would prevent its restart. Members therefore
register their descriptors here. In each child that Python forks (``os.fork``, ``multiprocessing``)
they are replaced by a descriptor that can be neither read nor written. Their numbers stay in use,
so that objects in the child cannot reach other files through them.

The epoll object of an event loop is also shared with children, which could unregister descriptors
of the parent. It is replaced by an empty one.

A server in C, such as uWSGI, forks without Python's hooks. The same then happens when the child
first uses or creates a member or client, which calls ``notice_fork``.

Executed programs inherit nothing: all descriptors are closed on exec.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import weakref
from collections.abc import Callable
from typing import Any, Final, Protocol

from consensus.runtime.system.forks import CAN_FORK, after_fork, detach_loop, new_fork_mark


class Forkable(Protocol):
    """An object whose copy in a forked child must stop."""

    def forked(self) -> None:
        """Stop, without an effect outside of this process's memory."""


class _Registry:
    """What one process has registered."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.mark = new_fork_mark()
        self.descriptors: dict[int, tuple[int, int]] = {}
        """Device and inode of each, to recognize numbers that belong to another file now."""
        self.loops: weakref.WeakSet[asyncio.AbstractEventLoop] = weakref.WeakSet()
        self.objects: weakref.WeakSet[Forkable] = weakref.WeakSet()


_registry = _Registry()
_functions: Final[list[Callable[[], object]]] = []


def process_id() -> int:
    """Return ``os.getpid()``. That system call would add a tenth to the time of a short query."""
    registry = _registry
    return registry.process if registry.mark[0] else os.getpid()


def close_in_children(descriptor: int) -> int:
    """Close a descriptor in forked children; return it. Call ``forget`` before closing it."""
    if CAN_FORK and descriptor >= 0:
        found = os.fstat(descriptor)
        notice_fork()
        _registry.descriptors[descriptor] = found.st_dev, found.st_ino
    return descriptor


def close_connection_in_children(transport: asyncio.BaseTransport) -> None:
    """Close a connection in forked children. ``forget`` is not needed: socket inodes are unique."""
    found: Any = transport.get_extra_info("socket")
    if found is not None:
        close_in_children(found.fileno())


def forget(descriptor: int) -> None:
    """Unregister a descriptor that is about to be closed."""
    _registry.descriptors.pop(descriptor, None)


def check_process(process: int) -> None:
    """Raise ``OSError`` unless this is the process with the id ``process``."""
    if process != process_id():
        raise OSError(errno.EPERM, f"it belongs to process {process}, and this one was forked")


def detach_children(loop: asyncio.AbstractEventLoop) -> None:
    """Replace the epoll object of ``loop`` in forked children."""
    notice_fork()
    _registry.loops.add(loop)


def notify_in_children(member: Forkable) -> None:
    """Call ``member.forked`` in forked children, as long as the object exists."""
    notice_fork()
    _registry.objects.add(member)


def call_in_children(function: Callable[[], object]) -> None:
    """Register a function to be called in every forked child process."""
    notice_fork()
    _functions.append(function)


def notice_fork() -> None:
    """Detach this process from its parent, if it was forked and has not done so yet."""
    global _registry
    inherited = _registry
    if inherited.process == os.getpid():
        return
    created = _Registry()
    if _registry is not inherited:  # no other thread runs between this test and the assignment
        return
    _registry = created
    with contextlib.ExitStack() as later:  # each function runs, even if an earlier one fails
        for function in reversed(_functions):
            later.callback(function)
        _detach(inherited)


def _detach(inherited: _Registry) -> None:
    null = os.open(os.devnull, os.O_RDONLY)
    for descriptor, identity in inherited.descriptors.items():
        with contextlib.suppress(OSError):
            found = os.fstat(descriptor)
            if (found.st_dev, found.st_ino) == identity:
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)
    for loop in inherited.loops:
        detach_loop(loop)
    for member in tuple(inherited.objects):
        member.forked()


after_fork(notice_fork)
