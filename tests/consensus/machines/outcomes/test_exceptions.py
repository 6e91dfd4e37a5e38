"""The exception of a method reaches its caller as its own class."""

import asyncio
import errno
import json
import os
import pickle
import shutil
from datetime import date

import attrs
import pytest

from consensus import (
    CommandFailed,
    Entry,
    MethodMachine,
    Node,
    NotLeader,
    Refused,
    command,
    proxy,
    query,
)
from consensus.engines.local import LocalEngine
from consensus.machines.outcomes.results import decode_result, raise_error
from consensus.machines.signatures.encoding import Call, encode_call


class OutOfStock(Refused):
    def __init__(self, item, *, until):
        super().__init__(f"no {item}")
        self.item, self.until = item, until


@attrs.define
class Overdrawn(ArithmeticError):
    amount: int


ERRORS = {
    "refused": lambda: OutOfStock("tea", until=date(2030, 1, 1)),
    "slots": lambda: Overdrawn(5),
    "key": lambda: KeyError(("a", 1)),
    "permission": lambda: PermissionError("not yours"),
    "timeout": lambda: TimeoutError("too late"),
    "file": lambda: FileNotFoundError(errno.ENOENT, "no such document", "a.txt"),
    "recursion": lambda: RecursionError("a cycle of tasks"),
    "library": lambda: json.JSONDecodeError("bad", "{", 1),
    "undeclared": lambda: type("Hidden", (LookupError,), {})(object()),
    "group": NotLeader,
    "stop": StopIteration,
    "cancelled": asyncio.CancelledError,
}


class Shop(MethodMachine):
    def __init__(self):
        self.log = []

    @command
    def fail(self, how):
        self.log.append(how)
        raise ERRORS[how]()

    @command(atomic=True)
    def attempt(self, how):
        self.added = True
        self.fail(how)

    @command
    def use_system(self, how):
        os.stat("/no/such/file") if how == "call" else shutil.copyfile(__file__, __file__)

    @query
    def ask(self, how):
        raise ERRORS[how]()


def received(method, how):
    """Return the exception of a call whose result travels as JSON."""
    request = Call(method, {"how": how}, encode_result=True).encode(None)
    result = Shop().query(request) if method == "ask" else Shop().apply(Entry(1, 1, 1, request))
    with pytest.raises((Refused, CommandFailed)) as raised:
        decode_result(json.loads(json.dumps(result)), Shop._raftyard_methods)
    return raised.value


@pytest.mark.parametrize("method", ["fail", "ask"])
@pytest.mark.parametrize("how", list(ERRORS)[:8])
def test_class_arguments_and_attributes_arrive(method, how):
    error, original = received(method, how), ERRORS[how]()
    assert isinstance(error, type(original)) and error.args == original.args
    assert isinstance(error, CommandFailed) == (how != "refused")
    for name in "item", "until", "amount", "errno", "filename", "pos":
        assert getattr(error, name, None) == getattr(original, name, None)


def test_a_failure_has_the_fields_of_command_failed_also_after_pickling():
    error = pickle.loads(pickle.dumps(received("fail", "permission")))
    assert isinstance(error, PermissionError) and str(error) == "PermissionError: not yours"
    assert (error.error, error.message) == ("PermissionError", "not yours")


def test_an_undeclared_class_arrives_as_its_base():
    error = received("fail", "undeclared")
    assert isinstance(error, LookupError) and error.error == "Hidden"


@pytest.mark.parametrize("how", ["group", "stop", "cancelled"])
def test_classes_that_control_the_caller_are_not_created(how):
    assert type(received("fail", how)) is CommandFailed


@pytest.mark.parametrize("name", ["SystemExit", "os.system", "print", "Shop"])
def test_a_received_name_creates_only_exceptions(name):
    with pytest.raises(CommandFailed) as raised:
        raise_error({"failed": {"error": name, "message": ""}}, Shop._raftyard_methods)
    assert type(raised.value) is CommandFailed


def test_an_earlier_client_gets_the_keys_that_it_knows():
    request = b'{"args":{"how":"refused"},"encode_result":true,"method":"fail"}'
    assert Shop().apply(Entry(1, 1, 1, Shop().prepare_command(request))) == {"refused": "no tea"}


@pytest.mark.parametrize("how", ["call", "library"])
async def test_an_error_of_the_system_is_put_to_a_vote(how):
    async with Node(Shop(), LocalEngine()) as node:
        with pytest.raises(OSError):
            await proxy(node, Shop).use_system.aio(how)
        assert await node.read_index() == 2, "the command and the vote"


async def test_a_command_is_undone_even_if_it_was_logged_without_the_option():
    async with Node(shop := Shop(), LocalEngine()) as node:
        with pytest.raises(PermissionError):
            await proxy(node, Shop).attempt.aio("permission")
        assert vars(shop) == {"log": []}
        await node.propose_batch([encode_call("attempt", {"how": "key"}, checked=True)])
        assert vars(shop) == {"log": []}
