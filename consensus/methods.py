"""Further import paths of ``MethodMachine`` and its decorators."""

from consensus.errors import Refused
from consensus.machines.calls.encoding import encode_call
from consensus.machines.commands.migrations import migration
from consensus.machines.decorators import command, query
from consensus.machines.method_machine import MethodMachine

__all__ = ["MethodMachine", "Refused", "command", "encode_call", "migration", "query"]
