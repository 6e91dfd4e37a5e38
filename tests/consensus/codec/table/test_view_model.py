"""The views of a table give the results of a loop over a dictionary, with a filter and a sort."""

from __future__ import annotations

import copy
import random
from typing import Any

import pytest

from consensus import Table
from consensus.codec.table import index, rowtree
from consensus.statemachine import run_steps
from tests.consensus.codec.table.view_model import (
    ANY_ROW,
    INDEXES,
    MODELS,
    Plain,
    Store,
    operate,
    run_and_read,
)
from tests.consensus.codec.tables import saved


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_random_commands(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """One machine keeps its declared indexes. The other has none, and often takes its snapshot."""
    monkeypatch.setattr(rowtree, "CHILDREN_MAX", 4)
    monkeypatch.setattr(index, "STEP_ROWS", 16)
    monkeypatch.setattr("consensus.codec.table.lookups.FEW_ROWS", 8)
    monkeypatch.setattr("consensus.codec.table.row_classes.SAMPLE_ROWS", 3)
    rng, stores = random.Random(seed), [Store(INDEXES), Store()]
    for store in stores:
        monkeypatch.setitem(MODELS, id(store), {"rows": {}, "nested": copy.deepcopy(ANY_ROW)})
    for _ in range(50):
        name = "rows" if rng.random() < 0.85 else "nested"
        step, fails = rng.random(), rng.random() < 0.25
        first, second = (run_and_read(store, name, step, fails) for store in stores)
        assert first == second
        if rng.random() < 0.1:
            assert run_steps(stores[0].hash_steps()) == run_steps(stores[1].hash_steps())
            assert saved(stores[0]) == saved(stores[1])
            stores[1].restore(saved(stores[0]))


def test_a_table_without_a_machine() -> None:
    rng, table, rows, held = random.Random(1), Table[Any, Any](), dict[Any, Any](), list[Any]()
    for each in table, rows:  # it knows only the classes of its rows
        each["z"] = Plain(1, 1, Plain(1, 1))
    for _ in range(300):
        operate(rng, table, rows, held)
