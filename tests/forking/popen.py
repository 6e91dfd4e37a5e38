"""Lets ``subprocess.Popen`` ask warm parents for its processes."""

import collections
import ctypes
import inspect
import json
import os
import re
import resource
import socket
import subprocess
import threading
from pathlib import Path

from tests.forking.commands import PYTHON, parse, without_env

PARENTS = 3
"""For each program. Each parent has its own hash seed, so the members of a group differ in that."""
STARTS_FOR_PARENTS = 4
"""A parent costs about two starts, so a program that starts only one group gets none."""
ROOM = " " * 2**13
"""Lengthens a parent's command line and environment, which its children overwrite."""
INTERPRETER_VARIABLES = re.compile(r"PYTHON(?!PATH$)|LD_|LC_|LANG|TZ$|SSL_|OPENSSL_|COV")
"""Python or a C library reads these at its start."""
PR_SET_CHILD_SUBREAPER = 36

_execute_child = subprocess.Popen._execute_child
_SIGNATURE = inspect.signature(_execute_child)
_LIMITS = [getattr(resource, name) for name in dir(resource) if name.startswith("RLIMIT_")]
_prctl = ctypes.PyDLL(None).prctl


def inherited():
    """Return what a child inherits from this thread, and what a request cannot carry."""
    namespaces = [os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("net", "mnt")]
    limits = list(map(resource.getrlimit, _LIMITS))
    return namespaces, limits, os.geteuid(), os.sched_getaffinity(0)


def present_umask():
    return int(re.search(r"Umask:\s*(\d+)", Path("/proc/self/status").read_text())[1], 8)


class Parent:
    """One process of ``parent.py``."""

    def __init__(self, tree, imports, environment):
        self._environment = environment
        self._variables = None
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        program = Path(__file__).with_name("parent.py")
        # Python finds out once whether a stream can seek, so all three begin as pipes.
        with theirs:
            self._process = subprocess.Popen(
                [PYTHON, program, str(theirs.fileno()), tree, imports, ROOM],
                env=environment | {"ROOM": ROOM * 2},
                pass_fds=[theirs.fileno()],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
            )

    def suits(self, environment):
        """Whether the imports have ended, and would be the same with that environment."""
        if self._variables is None:
            try:
                message = self._requests.recv(2**16, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return False
            assert message, f"a warm parent has ended: {self._process.stderr.read()}"
            self._variables = json.loads(message)
        return all(environment.get(name) == self._environment.get(name) for name in self._variables)

    def fork(self, request, descriptors):
        """Return the ID of a new child of this process.

        The parent forks twice, and the process in the middle ends. Linux gives such an orphan to
        the nearest ancestor that is a subreaper. This process is one only for that moment, or it
        would also get the orphans of tests.
        """
        ours, theirs = socket.socketpair()
        _prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(1))
        try:
            with ours:
                with theirs:
                    message = json.dumps(request).encode()
                    socket.send_fds(self._requests, [message], [theirs.fileno(), *descriptors])
                return int(ours.recv(32))
        finally:
            _prctl(PR_SET_CHILD_SUBREAPER, ctypes.c_ulong(0))

    def close(self):
        with self._process, self._requests:
            self._process.kill()


class Forking:
    """Replaces the step in which ``Popen`` starts its process, until ``close``.

    Attributes:
        enabled: False gives each command a new interpreter.
        forks: the number of processes that parents have started.
    """

    def __init__(self):
        self.enabled = True
        self.forks = 0
        self._pid = os.getpid()
        self._inherited = inherited()
        self._environment = {k: v for k, v in os.environ.items() if k != "PYTHONPATH"}
        self._parents = collections.defaultdict(list)
        self._starts = collections.Counter()
        self._lock = threading.Lock()
        self._replaced = subprocess.Popen._execute_child

        def execute_child(popen, *arguments):
            options = _SIGNATURE.bind(popen, *arguments).arguments
            if not self._fork(popen, options):
                _execute_child(popen, *arguments)

        subprocess.Popen._execute_child = execute_child

    def close(self):
        subprocess.Popen._execute_child = self._replaced
        for parents in self._parents.values():
            for parent in parents:
                parent.close()

    def _fork(self, popen, options):
        """Start the process with a parent; return False if it needs a new interpreter."""
        special = ("executable", "preexec_fn", "shell", "uid", "gid", "gids")
        if not self.enabled or os.getpid() != self._pid or any(map(options.get, special)):
            return False
        if not isinstance(options["args"], list | tuple) or not options["close_fds"]:
            return False
        words = list(map(os.fsdecode, options["args"]))
        given = os.environ if options["env"] is None else options["env"]
        environment = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
        directory = os.path.abspath(options["cwd"] or ".")
        words, directory, environment = without_env(words, directory, environment)
        command = parse(words, directory, environment)
        if command is None or not self._is_usual(words, directory, environment):
            return False
        streams = options["p2cread"], options["c2pwrite"], options["errwrite"]
        descriptors = {number: number if fd < 0 else fd for number, fd in enumerate(streams)}
        descriptors |= {fd: fd for fd in options["pass_fds"]}
        request = {
            **{name: getattr(command, name) for name in ("target", "argv", "path")},
            **{name: options[name] for name in ("start_new_session", "process_group")},
            "words": words if command.argv[0] == "-m" else [PYTHON, *command.argv],
            "directory": directory,
            "environment": environment,
            "umask": present_umask() if options["umask"] < 0 else options["umask"],
            "descriptors": list(descriptors),
        }
        with self._lock:
            parent = self._next_parent(command)
            if parent is None or not parent.suits(environment):
                return False
            popen.pid = parent.fork(request, descriptors.values())
            self.forks += 1
        popen._child_created = True
        pipes = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
        popen._close_pipe_fds(*map(options.get, pipes))
        return True

    def _is_usual(self, words, directory, environment):
        changes = environment.items() ^ self._environment.items()
        if any(INTERPRETER_VARIABLES.match(name) for name, _ in changes):
            return False
        fits = len(" ".join(words)) < len(ROOM) and len(str(environment)) < 2 * len(ROOM)
        return fits and os.path.isdir(directory) and inherited() == self._inherited

    def _next_parent(self, command):
        """Return the parents of a program in turn; None while it does not have them."""
        key = command.tree, command.imports
        self._starts[key] += 1
        parents = self._parents[key]
        if self._starts[key] == STARTS_FOR_PARENTS:
            parents.extend(Parent(*key, self._environment) for _ in range(PARENTS))
        return parents[self._starts[key] % PARENTS] if parents else None
