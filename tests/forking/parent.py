"""A warm parent: imports modules once, and then forks a process for each request.

Usage: ``python parent.py SOCKET TREE MODULES ROOM``. It runs as a script, because ``TREE`` may
be an earlier release. A request has the command as JSON, and descriptors. The first descriptor
receives the ID of the new process.
"""

import ctypes
import fcntl
import gc
import importlib
import json
import os
import pkgutil
import runpy
import socket
import sys
import time
import types

MESSAGE_BYTES_MAX = 2**18
DESCRIPTORS_MAX = 32


def import_all(modules):
    """Import modules; return the names of the environment variables that they have asked for."""
    names = set()
    get = os.environ.get
    os.environ.get = lambda name, default=None: names.add(name) or get(name, default)
    for module in modules:
        import_tree(module.removesuffix(".*"), whole=module.endswith("*"))
    del os.environ.get
    return sorted(names)


def import_tree(name, whole):
    try:
        module = importlib.import_module(name)
    except ImportError:  # an earlier release, or a module for another system
        return
    for child in pkgutil.iter_modules(getattr(module, "__path__", ()) if whole else ()):
        if child.name != "__main__":
            import_tree(f"{name}.{child.name}", whole)


def serve(requests):
    """Return a request and its descriptors in each new process. The parent itself exits."""
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, MESSAGE_BYTES_MAX, DESCRIPTORS_MAX)
        if not message:
            os._exit(0)
        if not (middle := os.fork()):
            orphan()
            return json.loads(message), descriptors
        for descriptor in descriptors:
            os.close(descriptor)
        os.waitpid(middle, 0)


def orphan():
    """Continue in a child whose parent has ended, so that the caller adopts it."""
    middle = os.getpid()
    if os.fork():
        os._exit(0)
    while os.getppid() == middle:
        time.sleep(0.0005)


def adopt_settings(request, descriptors, imported_environment):
    """Do what ``Popen`` does between ``fork`` and ``exec``."""
    free = max(request["descriptors"]) + 1
    reply, *copies = (fcntl.fcntl(each, fcntl.F_DUPFD, free) for each in descriptors)
    for descriptor in descriptors:
        os.close(descriptor)
    for copy, number in zip(copies, request["descriptors"], strict=True):
        os.dup2(copy, number)
        os.close(copy)
    if request["start_new_session"]:
        os.setsid()
    if request["process_group"] >= 0:
        os.setpgid(0, request["process_group"])
    os.umask(request["umask"])
    os.chdir(request["directory"])
    os.environ.clear()
    os.environ.update(imported_environment | request["environment"])
    show_in_proc(45, request["words"])
    show_in_proc(47, [f"{name}={value}" for name, value in request["environment"].items()])
    os.write(reply, b"%d" % os.getpid())
    os.close(reply)


def show_in_proc(field, texts):
    """Overwrite the memory from which the kernel shows the command line or the environment.

    chaos and its guardian find their processes that way. ``field`` of ``/proc/self/stat`` has the
    address, counted from the field behind the name.
    """
    with open("/proc/self/stat", "rb") as status:
        start, end = map(int, status.read().rpartition(b")")[2].split()[field : field + 2])
    content = b"\0".join(map(os.fsencode, texts))[: end - start - 1]
    ctypes.memmove(start, content.ljust(end - start, b"\0"), end - start)


def run(request):
    """Do what the interpreter does at its start. It then also ends as usual."""
    if not sys.stdout.write_through:
        sys.stdout.reconfigure(line_buffering=sys.stdout.isatty())
    sys.path[:1] = request["path"]
    sys.argv[:], sys.orig_argv[:] = request["argv"], request["words"]
    sys.modules["__main__"] = types.ModuleType("__main__")
    gc.enable()
    module, _, function = request["target"].partition(":")
    if function:
        sys.modules["__main__"].__file__ = sys.argv[0]
        sys.exit(getattr(importlib.import_module(module), function)())
    if not hasattr(sys.modules.get(module), "__path__"):
        sys.modules.pop(module, None)
    runpy._run_module_as_main(module)


def main():
    descriptor, tree, modules, _ = sys.argv[1:]
    sys.path[0] = tree
    given = dict(os.environ)
    gc.disable()
    variables = import_all(modules.split())
    gc.freeze()
    imported_environment = {name: os.environ[name] for name in os.environ.keys() - given}
    with socket.socket(fileno=int(descriptor)) as requests:
        requests.send(json.dumps(variables).encode())
        request, descriptors = serve(requests)
    adopt_settings(request, descriptors, imported_environment)
    run(request)


if __name__ == "__main__":
    main()
