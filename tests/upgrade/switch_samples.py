"""Opens the stored samples of a switch."""

import contextlib
import sys
import types

from consensus import Replica
from consensus.launcher.ports import free_addresses

SOURCE = """from consensus import MethodMachine, command


class Counter(MethodMachine):
    value = 0

    @command
    def add(self):
        self.value += 1
        return self.value
"""
LABEL = "0b0441773fa7"
"""The default label of that source. Another hash would make each upgrade need a switch."""


def installed(directory, source):
    module = types.ModuleType(f"counter_in_{directory.name}")
    module.__file__ = str(path := directory / "counter.py")
    path.write_text(source)
    sys.modules[module.__name__] = module
    exec(compile(source, path, "exec"), vars(module))
    return module.Counter


@contextlib.contextmanager
def opened(directory, program, **options):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory, **options)
    shop = replica.replicate(program())
    with replica:
        yield replica, shop
