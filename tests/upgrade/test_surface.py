"""Programs that were written for an earlier release still find all that they use."""

from __future__ import annotations

import importlib
import inspect
import itertools
import typing

import pytest

from consensus import GroupReport, SyncClient
from docs.tools.added import release_of
from docs.tools.public import MODULES
from tests.upgrade import added, surface
from tests.upgrade.releases import ALL_COMMITS, PREVIOUS_COMMIT, released

NEW_MODULES = {
    "c247021": [
        "chaos.api",
        "consensus",
        "consensus.client",
        "consensus.engines.local",
        "consensus.engines.native",
        "consensus.engines.pysyncobj",
        "consensus.localgroup",
        "consensus.testing",
        "kvstore.client",
        "statemachines",
    ],
    "5603f06": [
        "consensus.errors",
        "consensus.handle",
        "consensus.methods",
        "consensus.proxies",
        "consensus.replica",
        "consensus.sync",
        "consensus.syncobj",
        "consensus.syncobj.batteries",
        "consensus.syncobj.transport",
        "consensus.syncobj.utility",
    ],
    "864be27": ["consensus.context", "consensus.plugins", "statemachines.sqlite"],
    "40be719": [
        "consensus.testing.lifecycle",
        "statemachines.sqlite.dbapi",
        "statemachines.sqlite.django",
        "statemachines.sqlite.sqlalchemy",
    ],
    "33497a1": ["consensus.problems", "consensus.report"],
    "763847f": ["kvstore.embed"],
    "0577536": [],
    "ed689ca": [],
    "2733dfc": [],
    "6abdff0": [],
    "a7ae3ac": [],
    "9cd1ab6": [],
}
"""The modules that have become public with each release."""


@pytest.mark.slow_variants
@pytest.mark.timeout(300)
@pytest.mark.parametrize("commit", ALL_COMMITS[::-1])
def test_everything_that_a_release_offered_is_still_there(commit: str) -> None:
    earlier = ALL_COMMITS[: ALL_COMMITS.index(commit) + 1]
    modules = [module for release in earlier for module in NEW_MODULES[release]]
    old = surface.surface_of(released(commit).tree, modules)
    assert len(old["names"]) > 1_000
    assert len(old["programs"]) > 50
    assert surface.missing(old) == []
    if commit == PREVIOUS_COMMIT:
        documented = [module for module in modules if module in MODULES]
        new = added.new_names(old["names"], documented)
        undated = [name for name in new if release_of(name) != added.PRESENT]
        assert undated == [], "run python -m tests.upgrade.added"


def test_new_names_are_listed_in_the_order_of_their_releases() -> None:
    listed = added.by_release({"c": "0.10", "b": "0.9", "a": "0.10", "d": "0.2"})
    assert list(listed.items()) == [("0.2", ["d"]), ("0.9", ["b"]), ("0.10", ["a", "c"])]


@pytest.mark.parametrize(
    ("old", "told"),
    [
        ({"names": {"consensus:Gone": ""}}, "consensus:Gone is gone"),
        ({"names": {"consensus:Node.gone": "self"}}, "consensus:Node.gone is gone"),
        ({"names": {"consensus:Node.propose": "self command gone="}}, "argument gone is gone"),
        (
            {"names": {"consensus:Node.propose": "self timeout_s= command"}},
            "timeout_s is not at its place",
        ),
        ({"names": {"consensus:Node.propose": "self command="}}, "command must be given now"),
        ({"names": {"consensus:Node.propose": "self"}}, "command is new and must be given"),
        ({"programs": {"kvctl gone": ""}}, "the command `kvctl gone` is gone"),
        ({"programs": {"kvctl put": "--gone --lease"}}, "`kvctl put` has no --gone any more"),
    ],
)
@pytest.mark.slow_variants
def test_missing_names_are_reported(
    old: surface.Surface, told: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(surface, "PROGRAMS", ("kvctl",) if "programs" in old else ())
    faults = surface.missing({"names": {}, "programs": {}, **old})
    assert told in faults[0]


@pytest.mark.slow
def test_the_type_hints_of_every_public_callable_resolve() -> None:
    callables = {}
    for module in itertools.chain(*NEW_MODULES.values()):
        for path, member in surface.public_names(importlib.import_module(module)):
            value = getattr(member, "__func__", member)
            if inspect.isclass(value):
                callables[f"{module}:{path}.__init__"] = value.__init__
            if inspect.isclass(value) or (callable(value) and inspect.isroutine(value)):
                callables[f"{module}:{path}"] = value
    failures = {}
    for place, value in callables.items():
        if (getattr(value, "__module__", None) or "").startswith(surface.PROJECT):
            try:
                typing.get_type_hints(value)
            except (NameError, TypeError) as error:
                failures[place] = error
    assert not failures, "import these types, or name them in a call of declare_types"
    for method in SyncClient.report, SyncClient.report.__get__(object(), SyncClient):
        assert typing.get_type_hints(method)["return"] is GroupReport
