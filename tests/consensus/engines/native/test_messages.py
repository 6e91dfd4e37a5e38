"""Errors in responses to changes of members."""

from __future__ import annotations

import pytest

from consensus import errors
from consensus.engines.native.membership.messages import ERRORS, error_of, set_error
from consensus.transport import wire_pb2 as wire

KNOWN = (errors.NotLeader, *ERRORS.values())


def response(error: errors.ConsensusError) -> wire.ChangeMembersResponse:
    """The leader's response with an error, as it is received."""
    sent = wire.ChangeMembersResponse(number=1)
    set_error(sent, error)
    return wire.ChangeMembersResponse.FromString(sent.SerializeToString())


@pytest.mark.parametrize("kind", KNOWN)
def test_errors_keep_their_type_and_text(kind: type[errors.ConsensusError]) -> None:
    error = errors.NotLeader("a") if kind is errors.NotLeader else kind("text")
    found = error_of(response(error))
    assert (type(found), str(found)) == (kind, str(error))


def test_unknown_errors_are_refusals() -> None:
    assert response(errors.StorageError("text")).kind == wire.CHANGE_REFUSED
    later = wire.ChangeMembersResponse.FromString(b"\x28\x63")  # kind 99
    assert type(error_of(later)) is errors.ChangeRefused


def test_response_without_an_error() -> None:
    assert error_of(wire.ChangeMembersResponse(number=1, index=7)) is None
