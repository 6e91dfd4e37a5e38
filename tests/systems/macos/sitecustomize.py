"""Gives each Python process the rules of macOS, if this directory is in ``PYTHONPATH``.

uvloop and gRPC keep epoll, in place of their kqueue.
"""

import errno
import fcntl
import os
import select
import selectors
import signal
import socket
import sys
import time
import types

LACKING = {
    os: "eventfd fdatasync memfd_create pidfd_open pipe2 posix_fadvise posix_fallocate "
    "sched_getaffinity sched_setaffinity",
    select: "EPOLLERR EPOLLET EPOLLHUP EPOLLIN EPOLLOUT epoll",
    signal: "pidfd_send_signal",
    socket: "TCP_USER_TIMEOUT",
    time: "CLOCK_BOOTTIME",
}
REUSE = socket.SOL_SOCKET, socket.SO_REUSEADDR
Socket = socket.SocketType


def refuse_linux(event, arguments):
    is_read = event in ("open", "os.listdir", "os.scandir")
    if is_read and str(arguments[0]).startswith(("/proc", "/sys/")):
        raise FileNotFoundError(errno.ENOENT, "macOS has no such file", arguments[0])
    if event == "ctypes.dlsym" and arguments[1] == "prctl":
        raise AttributeError("macOS has no prctl")


# macOS refuses a second socket at an address. Linux does so too while the first lacks SO_REUSEADDR.
def bind(self, address):
    Socket.bind(self, address)
    Socket.setsockopt(self, *REUSE, 0)


def setsockopt(self, *arguments):
    if arguments[:2] != REUSE or not self.getsockname()[1]:
        Socket.setsockopt(self, *arguments)


def listen(self, *backlog):
    Socket.setsockopt(self, *REUSE, 1)  # its closed connections must not block the address
    Socket.listen(self, *backlog)


def control(descriptor, operation, *rest, real=fcntl.fcntl):
    if operation == fcntl.F_FULLFSYNC:
        return os.fsync(descriptor)
    return real(descriptor, operation, *rest)


def simulate():
    for module, names in LACKING.items():
        for name in names.split():
            vars(module).pop(name, None)
    selectors.DefaultSelector = selectors.PollSelector
    for method in bind, setsockopt, listen:
        setattr(socket.socket, method.__name__, method)
    fcntl.F_FULLFSYNC, fcntl.fcntl = 51, control
    sys.addaudithook(refuse_linux)

    # Only Raftyard sees the other name. The standard library would look for its modules of macOS.
    from consensus.runtime import system

    system.IS_LINUX = False
    from consensus.launcher import ports
    from consensus.runtime.system import forks, sockets

    forks.sys = sockets.sys = types.SimpleNamespace(**vars(sys) | {"platform": "darwin"})
    # Concurrent tests search by the rules of Linux, which ignore the markers of reserved ports.
    ports.PORTS = range(12_500, 14_000)


simulate()
