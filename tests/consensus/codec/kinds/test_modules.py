"""A machine knows the records of the program's modules that it imports."""

import importlib
import sys

import pytest

from consensus.machines.adapter import adapter_of
from consensus.runtime.releases import RELEASE_0_4
from consensus.types import Entry
from tests.counting import lines_of

MODELS = "from dataclasses import dataclass\n@dataclass\nclass Change:\n    text: str\n"
MACHINE = """
from consensus import MethodMachine, Table, command
{imports}
class Audit(MethodMachine):
    def __init__(self):
        self.changes = Table()
    @command
    def note(self):
        self.changes[0] = {module}.Change("a")
"""


@pytest.fixture
def audit(tmp_path, monkeypatch):
    """Return a function that writes a program, and returns the class of its machine."""

    def load(imports, module="models", path="audit_app/machine"):
        (tmp_path / "audit_app").mkdir()
        (tmp_path / "audit_app/__init__.py").touch()
        for name in "audit_app/models", "audit_app/other", "audit_models":
            (tmp_path / f"{name}.py").write_text(MODELS)
        (tmp_path / f"{path}.py").write_text(MACHINE.format(imports=imports, module=module))
        monkeypatch.syspath_prepend(tmp_path)
        return importlib.import_module(path.replace("/", ".")).Audit

    yield load
    for name in [name for name in sys.modules if name.startswith("audit_")]:
        del sys.modules[name]


def note(machine):
    return machine.apply(Entry(1, 1, 0, machine.encode("note")))


@pytest.mark.parametrize(
    "program",
    [
        ("from . import models",),
        ("import audit_app.models, audit_app.other", "audit_app.models"),
        ("import audit_models", "audit_models", "audit_machine"),
        ("from audit_app import models", "models", "audit_machine"),
    ],
)
def test_a_record_of_an_imported_module_is_stored(audit, program):
    kind = audit(*program)
    machine = kind()
    assert note(machine) is None
    restarted = kind()
    restarted.restore(b"".join(machine.snapshot().chunks()))
    assert restarted.changes[0].text == "a"


@pytest.mark.parametrize(
    ("imports", "error"),
    [
        ("from . import models\nfrom .other import Change", "knows another class named Change"),
        ("from . import models, other", "does not know the class Change"),
    ],
)
def test_a_name_never_means_two_classes(audit, imports, error):
    assert error in str(note(audit(imports)()))


def test_the_command_fails_as_on_other_members_until_the_activation(audit):
    machine = audit("from . import models")()
    adapter_of(machine).time.release = RELEASE_0_4
    assert "does not know the class Change" in str(note(machine))


def test_a_missing_class_is_searched_again_only_after_a_definition(audit):
    kind = audit("from . import models")
    classes = kind._raftyard_methods.codec.classes

    def miss():
        with pytest.raises(TypeError):
            classes.find("Former")

    first = lines_of(miss)
    miss()  # the first search may have imported a module, or let Python cache annotations
    assert lines_of(miss) < first / 3
    module = sys.modules[kind.__module__]
    module.Former = module.models.Change
    assert classes.find("Former") is module.models.Change
