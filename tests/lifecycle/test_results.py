"""Arguments that earlier commands have returned, and commands that never succeed."""

from __future__ import annotations

import time
import warnings
from dataclasses import dataclass
from uuid import UUID

import pytest

from consensus import MethodMachine, command, context
from consensus.testing.lifecycle import check_lifecycle
from consensus.testing.lifecycle.registry import OPERATIONS

pytestmark = pytest.mark.slow


@dataclass
class Receipt:
    order: UUID


class Orders(MethodMachine):
    def __init__(self) -> None:
        self.shipped: dict[UUID, int] = {}

    @command
    def place(self) -> Receipt:
        self.shipped[order := context.uuid4()] = 0
        return Receipt(order)

    @command
    def ship(self, order: UUID) -> None:
        self.shipped[order] += time.time_ns()


class Door(MethodMachine):
    @command
    def knock(self) -> None:
        pass

    @command
    def open(self) -> None:
        raise ValueError("locked")


def test_a_command_that_needs_a_returned_id_is_tested() -> None:
    with pytest.raises(AssertionError, match=r"(?s)wrong state.*reuse=\{'order'"):
        check_lifecycle(Orders, steps=20, without=OPERATIONS.keys(), shrink_s=0)


@pytest.mark.parametrize("action", ["always", "error"])
def test_a_command_that_never_succeeds_is_reported_and_fails_no_test(action) -> None:
    with warnings.catch_warnings(record=True) as reported:
        warnings.simplefilter(action, UserWarning)
        check_lifecycle(Door, seeds=[0], steps=20, without=OPERATIONS.keys())
    (warning,) = [each for each in reported if "never succeeded" in str(each.message)]
    assert "untested: open." in str(warning.message)
    assert warning.filename == __file__
