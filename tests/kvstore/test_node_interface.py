"""kvstore needs nothing of the node that a user's plugin cannot have."""

import ast
from pathlib import Path

import pytest

import kvstore
from consensus import Node
from tests.consensus.node.scripted import ScriptedEngine
from tests.consensus.node.simulated import Worker


def private_uses(source):
    """Return the private hooks and attributes of a node that the source uses, through any alias."""
    private = {name for name in dir(Node(Worker(0), ScriptedEngine())) if name.startswith("_")}
    found = []
    for each in ast.walk(ast.parse(source)):
        match each:
            case ast.FunctionDef(name) | ast.Attribute(_, name) if name.startswith("_raftyard"):
                found.append(name)
            case ast.Attribute(ast.Attribute(_, "group"), "parts"):
                found.append("parts")
            case ast.Attribute(owner, name) if name in private and not name.endswith("__"):
                if ast.unparse(owner) not in ("self", "super()"):
                    found.append(name)
    return found


def test_kvstore_uses_no_private_attribute_of_the_node():
    paths = [*Path(kvstore.__file__).parent.rglob("*.py")]
    uses = {path: private_uses(path.read_bytes()) for path in paths}
    assert uses and {path: names for path, names in uses.items() if names} == {}


@pytest.mark.parametrize(
    "source",
    ["self.node._proposals", "alias._applier", "node.group.parts", "def _raftyard_attach(): ..."],
)
def test_the_check_finds_a_private_use(source):
    assert private_uses(source)
