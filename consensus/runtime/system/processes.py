"""Starts child processes, asks them to stop, and ends them with their parent.

Windows has no SIGTERM. A child gets the name of an event instead, for which ``on_stop`` waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import weakref
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from consensus.runtime.system import IS_WINDOWS

if sys.platform == "win32":
    from consensus.runtime.system import windows
else:
    import termios

SIGKILL: Final[signal.Signals] = getattr(signal, "SIGKILL", signal.SIGABRT)
"""On Windows, ``os.kill`` ends a process at once with any signal."""
KILLED_STATUS: Final = int(SIGKILL) if IS_WINDOWS else -SIGKILL
"""The ``returncode`` after ``os.kill`` with ``SIGKILL``."""
STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
STOP_EVENT_VARIABLE: Final = "_RAFTYARD_STOP_EVENT"

_stop_events: Final[weakref.WeakKeyDictionary[object, Any]] = weakref.WeakKeyDictionary()


def start_process(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Like ``subprocess.Popen``, for a process that ``send_stop`` can stop."""
    if sys.platform == "win32":
        if options.pop("process_group", None) is not None or options.get("start_new_session"):
            options["creationflags"] = subprocess.CREATE_NEW_PROCESS_GROUP  # it ignores Ctrl-C
        name = f"raftyard-stop-{os.urandom(16).hex()}"
        options["env"] = {**options.get("env", os.environ), STOP_EVENT_VARIABLE: name}
        process = subprocess.Popen(command, **options)
        _stop_events[process] = event = windows.NamedEvent(name)
        weakref.finalize(process, event.close)
        return process
    return subprocess.Popen(command, **options)


def send_stop(process: subprocess.Popen[bytes], how: signal.Signals) -> None:
    """Send a signal that ends a process, also a paused one."""
    if not IS_WINDOWS:
        process.send_signal(how)
        process.send_signal(signal.SIGCONT)
    elif how in STOP_SIGNALS and process in _stop_events:
        _stop_events[process].set()
    else:
        process.kill()


def is_killed_by_sigterm() -> bool:
    """Return whether SIGTERM has its default action, which runs no cleanup."""
    return not IS_WINDOWS and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


def on_stop(
    callback: Callable[[], object], signals: Sequence[signal.Signals] = STOP_SIGNALS
) -> contextlib.ExitStack:
    """Call a function in the running loop at each signal, until the result is closed."""
    loop = asyncio.get_running_loop()
    handlers = contextlib.ExitStack()
    if sys.platform == "win32":

        def notify(*_: object) -> None:
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(callback)

        def wait(event: windows.NamedEvent) -> None:
            event.wait()
            signal.raise_signal(signal.SIGTERM)

        for number in (*signals, signal.SIGBREAK):
            handlers.callback(signal.signal, number, signal.signal(number, notify))
        if name := os.environ.pop(STOP_EVENT_VARIABLE, ""):
            threading.Thread(target=wait, args=[windows.NamedEvent(name)], daemon=True).start()
    else:
        for number in signals:
            loop.add_signal_handler(number, callback)
            handlers.callback(loop.remove_signal_handler, number)
    return handlers


class Guardian:
    """Starts processes that end at ``close``, or with this process, however it ends.

    Args:
        directory: has the temporary data of the processes. They are killed, and it is removed.
            Without it the processes have lasting data, and get SIGTERM.
    """

    def __init__(self, directory: Path | None) -> None:
        program = Path(__file__).with_name("guardian.py")
        command = [sys.executable, "-I", "-S", str(program), str(directory or "")]
        pipe = subprocess.PIPE
        self._process = start_process(command, stdin=pipe, stdout=pipe, process_group=0)
        if sys.platform == "win32":
            self._job = windows.JobObject()

    def start(self, command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a process that the signals of the terminal do not reach."""
        process = start_process(command, process_group=self._process.pid, **options)
        if sys.platform == "win32":
            self._job.add(process.pid)
        return process

    def start_interactive(self, command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
        """Start a process that can read the terminal. Reap it late, or its ID may be used again."""
        if sys.platform == "win32":
            # Windows itself would prefer the base Python to that of the virtual environment.
            program = shutil.which(command[0]) or command[0]
            # Another program does not know the event, so it must get the console's Ctrl-C.
            process = start_process([program, *command[1:]], **options)
            self._job.add(process.pid)
            return process
        # The kernel stops a background process group that reads its controlling terminal.
        process = start_process(command, start_new_session=True, **options)
        assert self._process.stdin is not None
        self._process.stdin.write(b"%d\n" % process.pid)
        self._process.stdin.flush()
        return process

    def close(self) -> None:
        """End the processes, and wait until the directory is removed."""
        if sys.platform == "win32":
            self._job.close()
        with self._process:
            self._process.communicate()


@contextlib.contextmanager
def restored_terminal() -> Iterator[None]:
    """Afterwards, undo the settings of a debugger that was killed at its prompt."""
    attributes = None
    if not IS_WINDOWS:
        with contextlib.suppress(termios.error):  # there is no terminal
            attributes = termios.tcgetattr(0)
    try:
        yield
    finally:
        if attributes is not None:
            with contextlib.suppress(termios.error, OSError):
                if termios.tcgetattr(0) != attributes and os.tcgetpgrp(0) == os.getpgrp():
                    termios.tcsetattr(0, termios.TCSANOW, attributes)


def export_commands(name: str, value: str) -> list[str]:
    """Return for each usual shell the command that sets a variable to a value without spaces."""
    if IS_WINDOWS:
        return [f"in cmd: set {name}={value}", f'in PowerShell: $env:{name}="{value}"']
    return [f"export {name}={value}"]


def start_method() -> str:
    """Return the fastest start method of ``multiprocessing`` that is safe with threads."""
    # The fork server has a socket in the temporary directory. Its path can have about 100 bytes.
    return "spawn" if IS_WINDOWS or len(tempfile.gettempdirb()) >= 64 else "forkserver"
