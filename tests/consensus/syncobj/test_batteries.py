"""The data structures, and the whole API, compared with PySyncObj's."""

from __future__ import annotations

import importlib
import inspect
import random
from typing import Any

import pysyncobj.batteries
import pytest

from consensus.syncobj import (
    FAIL_REASON,
    SyncObjConf,
    batteries,
)
from tests.consensus.syncobj.nodes import (
    SYNC,
    Nodes,
    outcome,
    wait,
)

STRUCTURES = ["ReplCounter", "ReplList", "ReplDict", "ReplSet", "ReplQueue", "ReplPriorityQueue"]


def parameters(function: Any) -> list[str]:
    return list(inspect.signature(function).parameters)


@pytest.mark.parametrize(
    "path",
    [
        *(f"batteries.{name}" for name in STRUCTURES),
        "batteries.ReplLockManager",
        "syncobj.SyncObj",
        "config.SyncObjConf",
        "config.FAIL_REASON",
        "config.SERIALIZER_STATE",
        "node.TCPNode",
        "utility.TcpUtility",
        "dns_resolver.DnsCachingResolver",
    ],
)
def test_class_has_the_public_names_of_pysyncobj(path: str) -> None:
    module, name = path.split(".")
    theirs = getattr(importlib.import_module(f"pysyncobj.{module}"), name)
    ours = getattr(importlib.import_module(f"consensus.syncobj.{module}"), name)
    for attribute, expected in inspect.getmembers(theirs):
        if attribute.startswith("_") or attribute.endswith("_v0") or attribute == "encryptor":
            continue
        found = getattr(ours, attribute)
        if callable(expected):
            assert parameters(found) == parameters(expected)
        elif isinstance(expected, int):
            assert found == expected


def test_settings_have_the_defaults_of_pysyncobj() -> None:
    assert vars(pysyncobj.SyncObjConf()).items() <= vars(SyncObjConf()).items()


@pytest.mark.parametrize("name", STRUCTURES)
def test_random_calls_have_the_results_and_the_state_of_pysyncobj(name: str) -> None:
    limit = [3] if "Queue" in name else []
    theirs, ours = (getattr(module, name)(*limit) for module in (pysyncobj.batteries, batteries))
    versions = [[each for each in dir(one) if each[-3:-1] == "_v"] for one in (theirs, ours)]
    assert versions[0] == versions[1], "journals number the methods in this order"
    methods = [each for each in dir(theirs) if each[0] != "_" and not each.endswith("_v0")]
    if name == "ReplSet":
        methods.remove("pop")
    collection = {"ReplSet": set, "ReplDict": dict.fromkeys}.get(name, list)

    def call(method: Any, seed: int) -> str:
        prng = random.Random(seed)
        args = [
            collection([1, 2]) if each in ("other", "newData") else prng.randrange(4)
            for each in parameters(method)
        ]
        try:
            return repr(method(*args, **({"_doApply": True} if hasattr(method, "ver") else {})))
        except (LookupError, ValueError) as error:
            return repr(error)

    for seed, method in enumerate(random.Random(0).choices(methods, k=300)):
        assert call(getattr(ours, method), seed) == call(getattr(theirs, method), seed)
        assert ours._serialize() == theirs._serialize()


def test_set_pops_the_same_item_whatever_its_history() -> None:
    popped = set()
    for order in ([0, 8], [8, 0]):  # they collide in a small hash table
        items = batteries.ReplSet()
        items.update(order, _doApply=True)
        popped.add(items.pop(_doApply=True))
    assert len(popped) == 1


def test_priority_queue_keeps_no_item_that_it_cannot_compare() -> None:
    queue = batteries.ReplPriorityQueue()
    queue.put(1, _doApply=True)
    with pytest.raises(TypeError):
        queue.put("a", _doApply=True)
    assert len(queue) == 1


@pytest.mark.slow
def test_lock_is_renewed_until_its_holder_stops(nodes: Nodes) -> None:
    holder, rival = batteries.ReplLockManager(4), batteries.ReplLockManager(4)
    wait(nodes.start(0, consumers=[holder]).isReady)
    reader = nodes.start(None, consumers=[rival])
    wait(lambda: holder.tryAcquire("lock", **SYNC))
    wait(lambda: reader.raftLastApplied >= 7)  # five renewals take longer than autoUnlockTime
    assert holder.isAcquired("lock")
    assert outcome(rival.tryAcquire, "lock") == (False, FAIL_REASON.SUCCESS)
    holder.destroy()
    wait(lambda: not holder.isAcquired("lock"))
    wait(lambda: rival.tryAcquire("lock", **SYNC))
    rival.release("lock", **SYNC)
    assert not rival.isAcquired("lock")
