"""What else reads a program copes with names that do not exist, or not yet."""

import importlib
import sys

import pytest

from consensus.errors import ConfigError
from consensus.hosting.deployment.loading import load_machine
from consensus.machines.source.command_code import CommandCode
from consensus.machines.source.fingerprints import fingerprint
from consensus.services.checks.variables import named_variables
from consensus.syncobj.state.methods import VersionedMethods
from consensus.testing.lifecycle.subject import Subject
from tests.consensus.machines.forms.matrix import cases, write_programs

DEFERRED = """
from consensus import MethodMachine, command
from consensus.syncobj import SyncObjConsumer, replicated

class Shop(MethodMachine):
    stock: Absent
    def __init__(self, directory: Absent): ...
    @command
    def buy(self, item: Absent): ...
    def close(self) -> Absent: ...

class Consumer(SyncObjConsumer):
    stock: Absent
    @replicated
    def buy(self, item: Absent): ...
"""
LAZY = """
from consensus import MethodMachine, command
{keyword} from forms_prices import price

class Shop(MethodMachine):
    @command
    def buy(self):
        return price()
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Return a function that writes a module and imports it."""

    def load(name, source):
        (tmp_path / f"{name}.py").write_text(source)
        importlib.invalidate_caches()
        return importlib.import_module(name)

    monkeypatch.syspath_prepend(tmp_path)
    yield load
    for name in [name for name in sys.modules if name.startswith("forms_")]:
        del sys.modules[name]


def test_a_name_that_never_exists_stops_no_constructor_override_or_consumer(load, tmp_path):
    module = load("forms_deferred", DEFERRED)
    machine = load_machine("forms_deferred:Shop", tmp_path / "data")
    assert machine._raftyard_adapter.own.close
    (method,) = VersionedMethods([module.Consumer()]).by_key.values()
    with pytest.raises(TypeError, match="item"):
        method.check_arguments((), {})


def test_a_lazy_import_counts_as_code_of_a_command_before_its_first_use(load, tmp_path):
    (tmp_path / "forms_prices.py").write_text("RATES = [1]\ndef price():\n    return RATES[0]\n")

    def facts(name, keyword):
        shop = load(name, LAZY.format(keyword=keyword).replace("\n from", "\nfrom")).Shop
        watched = {each.name for each in named_variables(shop, ["buy"])}
        return fingerprint(shop, "buy"), CommandCode(shop._raftyard_methods).hashes, watched

    lazy = facts("forms_lazy", "lazy")
    assert "RATES" in lazy[1]
    assert lazy == facts("forms_eager", "")


def test_the_lifecycle_test_generates_arguments_or_asks_for_a_strategy(tmp_path, monkeypatch):
    write_programs(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr("consensus.testing.lifecycle.arguments.EXAMPLES", 3)
    refused = set()
    for name, (_, place) in cases().items():
        if place in ("argument", "attribute"):
            try:
                subject = Subject(importlib.import_module(name).Machine)
                assert subject.examples["put"].draw(0)
            except ConfigError:
                refused.add(name.removesuffix("_in_argument"))
    assert "type_checking" in refused
    generated = {"deferred", "quoted", "future", "lazy", "alias", "type", "type_recursive"}
    assert refused.isdisjoint(generated)
