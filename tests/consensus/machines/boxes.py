"""A machine that holds one value."""

from __future__ import annotations

from typing import Any

from consensus import MethodMachine, command


class Box(MethodMachine):
    def __init__(self, value: Any = None) -> None:
        self.value = value

    @command
    def put(self, value: Any) -> None:
        self.value = value
