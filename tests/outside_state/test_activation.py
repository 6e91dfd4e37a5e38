"""An installed or compiled program gets the results of a checkout, but only once 0.10 is active."""

import importlib
import json
import sys

import pytest

from consensus.problems import Code
from tests.outside_state import builds
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import PRESENT, RELEASE_0_9, released

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.xdist_group("vault")]

RULES = """
import dataclasses

@dataclasses.dataclass
class Note:
    __renamed_fields__ = {"words": "text"}
    text: str

@dataclasses.dataclass
class Special:
    colour: str

def deny():
    raise PermissionError("only the owner")
"""
VAULT = """
import dataclasses, socket
import vault_rules
from consensus import MethodMachine, Table, command

@dataclasses.dataclass
class User:
    email: str

    def __post_init__(self):
        self.folded = self.email.casefold()

class Vault(MethodMachine, label="build-1"):
    users: Table[int, User]
    issued = 0
    requests = 0

    def __init__(self):
        self.users, self.notes, self.others = Table(), Table(), Table({1: User("a")})

    @command
    def note(self):
        self.notes[1] = vault_rules.Note("tea")
        return self.notes[1].text

    @command
    def deny(self):
        raise PermissionError("only the owner")

    @command
    def deny_in_rules(self):
        vault_rules.deny()

    @command
    def open_missing(self):
        open("missing file")

    @command
    def wait_for_socket(self):
        one, other = socket.socketpair()
        with one, other:
            one.settimeout(0.001)
            one.recv(1)

    @command
    def find(self):
        return len(self.users.where(folded="ann"))

    @command
    def find_special(self):
        return len(self.others.where(colour="red"))

    @command
    def issue(self):
        Vault.issued += 1
"""


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    root, sources = tmp_path_factory.mktemp("vault"), {"vault": VAULT, "vault_rules": RULES}
    names = "checkout", "site-packages", "pyc", "cython"
    paths = {each: builds.install(root, each, sources) for each in names}
    builds.compile_all(paths["cython"])
    return paths


def seen_by(release, path, active):
    return json.loads(output_of(release, "-m", "tests.outside_state.vault_program", path, active))


@pytest.fixture(scope="module")
def in_checkout(installed):
    seen = seen_by(PRESENT, installed["checkout"], "10")
    assert (seen["note"], seen["find"], seen["find_special"]) == ("tea", "0", "0")
    assert "PermissionError" in seen["deny"] and "PermissionError" in seen["deny_in_rules"]
    assert seen["open_missing"] == seen["wait_for_socket"] == "vote"
    return seen


@pytest.mark.parametrize("installation", ["site-packages", "pyc", "cython"])
def test_commands_have_the_results_of_the_active_release(installed, in_checkout, installation):
    path = installed[installation]
    before = seen_by(released(RELEASE_0_9), path, "9")
    assert "does not know the class Note" in before["note"]
    assert seen_by(PRESENT, path, "9") == before
    assert seen_by(PRESENT, path, "10") == in_checkout | {"code": before["code"]}


def test_a_compiled_counter_is_a_problem_only_if_a_command_changes_it(
    installed, replica_group, monkeypatch
):
    monkeypatch.syspath_prepend(installed["cython"])
    kind = importlib.import_module("vault").Vault
    try:
        group = replica_group(kind, size=1, checking=False)
        vault = group.proxy(kind)
        for _ in range(3):
            kind.requests += 1  # as a web server would
            vault.find()
        assert group.problems() == []
        for _ in range(2):
            vault.issue()
        (problem,) = group.problems()
        assert problem.code is Code.ATTRIBUTE_NOT_STORED and "Vault.issued" in problem
        group.stop()
    finally:
        del sys.modules["vault"], sys.modules["vault_rules"]
