"""Runs the program on standard input without the modules and names that Windows lacks.

It prints the names of all loaded modules.
"""

# The standard library chooses its implementations by the platform, so it is imported first.
import asyncio  # noqa: F401
import functools
import json
import os
import select
import selectors
import shutil
import signal
import socket
import stat
import sys
import time

MODULES = "fcntl grp pty pwd readline resource syslog termios tty uvloop"
NAMES = {
    os: "O_CLOEXEC O_DIRECTORY O_NOCTTY O_NOFOLLOW O_NONBLOCK chown environb eventfd fchmod "
    "fdatasync fork forkpty getegid geteuid getgid getloadavg getpgid getuid killpg memfd_create "
    "mkfifo nice pipe2 posix_fallocate pread pwrite register_at_fork sched_getaffinity setsid "
    "statvfs sysconf uname wait writev",
    select: "EPOLLET EPOLLIN POLLIN POLLOUT epoll poll",
    selectors: "EpollSelector PollSelector",
    signal: "SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGUSR1 SIGUSR2 alarm "
    "pthread_kill pthread_sigmask setitimer",
    socket: "AF_UNIX MSG_DONTWAIT MSG_NOSIGNAL SO_REUSEPORT TCP_USER_TIMEOUT",
    time: "CLOCK_BOOTTIME CLOCK_MONOTONIC clock_gettime clock_gettime_ns tzset",
}


def hide_posix():
    socket.socketpair = functools.partial(socket.socketpair, socket.AF_UNIX)  # Windows uses TCP
    selectors.DefaultSelector = selectors.SelectSelector
    shutil._rmtree_impl = shutil._rmtree_unsafe  # as on Windows; the other one needs O_NONBLOCK
    sys.modules.update(dict.fromkeys(MODULES.split()))
    for module, names in NAMES.items():
        for name in names.split():
            vars(module).pop(name, None)
    fstat = os.fstat

    def fstat_of_files(descriptor):
        if stat.S_ISSOCK((found := fstat(descriptor)).st_mode):
            raise OSError("the sockets of Windows are no file descriptors")
        return found

    os.fstat = fstat_of_files


if __name__ == "__main__":
    hide_posix()
    exec(sys.stdin.read(), {})
    print(json.dumps([name for name, module in sys.modules.items() if module is not None]))
