"""Arguments that earlier commands have returned, and what a test reports."""

from __future__ import annotations

import logging
import time
import warnings
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Network
from uuid import UUID

import pytest

from consensus import MethodMachine, command, context
from consensus.testing.lifecycle import History, Setup, Step, check_lifecycle
from consensus.testing.lifecycle.registry import OPERATIONS
from consensus.testing.lifecycle.values import canonical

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
        self.shipped[order] += time.time_ns()  # raftyard: allow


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


@dataclass
class Range:
    end: int

    @cached_property
    def size(self) -> int:
        return self.end + 1


class Lazy:
    def __init__(self, end: int) -> None:
        self.end = end

    @property
    def size(self) -> int:
        return vars(self).setdefault("_size", self.end + 1)

    def __getstate__(self) -> dict[str, int]:
        return {"end": self.end}


@pytest.mark.parametrize(
    ("kind", "attribute"), [(Range, "size"), (Lazy, "size"), (IPv4Network, "broadcast_address")]
)
def test_a_cached_attribute_does_not_change_a_value(kind, attribute) -> None:
    getattr(used := kind(1), attribute)
    assert canonical(used) == canonical(kind(1)) != canonical(kind(2))


@pytest.mark.parametrize("level", [logging.WARNING, logging.INFO])
def test_members_log_only_if_the_program_asks_for_more_than_warnings(level, caplog) -> None:
    step = Step("command", machine="Door", method="open", arguments={}, timeout_s=30)
    with caplog.at_level(level, "consensus"):
        check_lifecycle(Door, replay=History(Setup(), [step]))
        assert logging.getLogger("consensus").level == level
    assert ("a command raised an exception" in caplog.text) == (level == logging.INFO)
