"""Further import paths of ``MethodMachine`` and its decorators."""

from consensus.errors import Refused
from consensus.machines.calls import encode_call
from consensus.machines.decorators import command, query
from consensus.machines.method_machine import MethodMachine
from consensus.machines.versions import migration

__all__ = ["MethodMachine", "Refused", "command", "encode_call", "migration", "query"]
