"""Errors reach the parent of a worker process intact, and clients say why they cannot be sent."""

import copy
import errno
import inspect
import io
import pickle

import pytest

import kvstore.client
from consensus import (
    Client,
    CommandFailed,
    ConsensusError,
    MethodMachine,
    SyncClient,
    command,
    proxy,
)
from consensus.machines.outcomes.exceptions import create_exception, describe_exception
from consensus.machines.outcomes.results import copy_result
from docs.tools.public import public_names
from kvstore.client.errors import TlsProblem
from kvstore.errors import LEASE_NOT_FOUND
from tests.interop import free_ports

ARGUMENTS = {
    "name": b"key",
    "status": LEASE_NOT_FOUND,
    "failures": {"127.0.0.1:1": "connection refused"},
    "tls_problems": [TlsProblem.HOST_NAME],
    **dict.fromkeys(("compact_revision", "lease_id", "guarantee", "ver"), 1),
}
"""The values of the constructors' parameters that are not strings."""


def exception_classes():
    """Return the public exceptions, and the private subclasses that are raised in their place."""
    found = [
        item
        for path, item in public_names().items()
        if inspect.isclass(item) and issubclass(item, Exception) and not path.startswith("chaos.")
    ]
    for kind in found:
        found += [each for each in kind.__subclasses__() if is_of_library(each)]
    return set(found)


def is_of_library(kind):
    is_own = kind.__module__.partition(".")[0] in ("consensus", "statemachines", "kvstore")
    return is_own and kind.__qualname__ == kind.__name__  # the others combine two classes


def example_of(kind):
    if not inspect.isfunction(kind.__init__):
        return kind("the message")
    _, *parameters = inspect.signature(kind.__init__).parameters.values()
    values = {each: ARGUMENTS.get(each.name, f"the {each.name}") for each in parameters}
    return kind(
        *(value for each, value in values.items() if each.kind < each.KEYWORD_ONLY),
        **{each.name: value for each, value in values.items() if each.kind == each.KEYWORD_ONLY},
    )


def content(error):
    return type(error), str(error), error.args, vars(error)


def test_every_public_exception_keeps_its_text_and_fields():
    classes = exception_classes()
    assert {CommandFailed, kvstore.client.Compacted} < classes
    for kind in classes:
        error = example_of(kind)
        error.added_later = 5
        error.add_note("a note")
        assert content(pickle.loads(pickle.dumps(error))) == content(error)


def test_a_pickle_names_no_function_that_an_old_member_lacks():
    """``SyncObj`` pickles arguments and snapshots."""

    class OldMember(pickle.Unpickler):
        def find_class(self, module, name):
            found = super().find_class(module, name)
            assert module in ("builtins", "functools") or inspect.isclass(found), name
            assert not name.startswith("_") or found in exception_classes(), name
            return found

    for kind in exception_classes():
        assert type(OldMember(io.BytesIO(pickle.dumps(example_of(kind)))).load()) is kind


@pytest.mark.parametrize("copier", [copy.copy, copy.deepcopy, copy_result])
def test_a_command_copies_an_exception_as_old_members_do(copier):
    """They use Python's default, and a command or a session can store the copy."""

    def copied(base):
        class Late(base):
            def __init__(self, days):
                super().__init__(f"late by {days}")

        return copier(Late(1)).args

    assert copied(ConsensusError) == copied(Exception)


class Files(MethodMachine):
    @command
    def remove(self, name: str) -> None:
        raise FileNotFoundError(errno.ENOENT, "no such file", name)


def test_the_error_of_a_command_keeps_both_classes_and_its_built_in_fields():
    table = Files._raftyard_methods
    described = describe_exception(FileNotFoundError(errno.ENOENT, "no such file", "a"), table)
    error = create_exception(CommandFailed("FileNotFoundError", "no such file"), described, table)
    received = pickle.loads(pickle.dumps(error))
    assert content(received) == content(error)
    assert (received.errno, received.filename) == (errno.ENOENT, "a")


def test_clients_and_proxies_say_to_create_them_in_the_worker():
    endpoints = [f"127.0.0.1:{free_ports(1)[0]}"]
    with SyncClient(endpoints) as client:
        files = proxy(client, Files)
        for each in (client, Client(endpoints), files, files.remove):
            with pytest.raises(TypeError, match="create the client in the worker"):
                pickle.dumps(each)
            assert copy.copy(each) is copy.deepcopy(each) is each


def test_a_client_of_kvstore_can_be_pickled_until_its_first_call():
    with kvstore.client.Client(f"127.0.0.1:{free_ports(1)[0]}") as client:
        assert isinstance(pickle.loads(pickle.dumps(client)), kvstore.client.Client)
        with pytest.raises(kvstore.client.EndpointsUnavailable):
            client.get("a")
        with pytest.raises(TypeError, match="create the client in the worker"):
            pickle.dumps(client)
