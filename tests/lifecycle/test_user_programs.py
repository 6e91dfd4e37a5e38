"""``check_lifecycle`` switches to a user's new label, and generates fields of any type."""

from dataclasses import dataclass
from typing import Any, NamedTuple, TypedDict

import pydantic
import pytest

from consensus import MethodMachine, command, migration, query
from consensus.testing.lifecycle import History, Setup, Step, check_lifecycle
from consensus.testing.lifecycle.arguments import Examples


class Points(MethodMachine, label="v1"):
    def __init__(self) -> None:
        self.total = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total

    @query
    def read(self) -> int:
        return self.total


class Cents(Points, renamed_from="Points", label="v2", version=2):
    @migration(2)
    def convert(self) -> None:
        self.total *= 100

    @command
    def add(self) -> int:
        self.total += 100
        return self.total


class Broken(Points, renamed_from="Points", label="v2", version=2):
    @migration(2)
    def convert(self) -> None:
        self.total //= 0


ADD = Step("command", machine="Points", method="add", arguments={}, timeout_s=30)
UPGRADE = History(Setup(earlier=True), [ADD, Step("upgrade_member"), Step("upgrade_group"), ADD])


@pytest.mark.slow
def test_a_new_label_is_deployed_by_a_switch() -> None:
    check_lifecycle(Cents, earlier=Points, replay=UPGRADE)


@pytest.mark.slow
def test_a_failed_migration_fails_the_test() -> None:
    with pytest.raises(AssertionError, match=r"failed migration.*ZeroDivisionError"):
        check_lifecycle(Broken, earlier=Points, replay=UPGRADE)


@dataclass
class Job:
    payload: dict[str, Any]


class JobModel(pydantic.BaseModel):
    payload: dict[str, Any]


class JobTuple(NamedTuple):
    payload: dict[str, Any]


class JobDict(TypedDict):
    payload: dict[str, Any]


@pytest.mark.slow_variants
@pytest.mark.parametrize("kind", [Job, JobModel, JobTuple, JobDict])
def test_a_field_can_have_values_of_any_type(kind: type) -> None:
    def submit(self: object, job: kind) -> None:
        pass

    jobs = [arguments["job"] for arguments in Examples(submit, {}).draw(0)]
    assert any(job["payload"] if kind is JobDict else job.payload for job in jobs)
