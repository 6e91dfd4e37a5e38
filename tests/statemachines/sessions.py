"""Writes the commands that the clients of a ``SessionMachine`` have logged."""

import struct

from statemachines.legacy.sessions import SessionReader

_HEADER = struct.Struct(">BQQQ")


def in_sessions(inner):
    return SessionReader(inner, "SessionMachine", type(inner).__name__)


def encode_open(ttl_ms=600_000):
    return _HEADER.pack(1, ttl_ms, 0, 0)


def encode_run(session, sequence, lowest_unanswered, command):
    return _HEADER.pack(2, session, sequence, lowest_unanswered) + command


def encode_close(session):
    return _HEADER.pack(3, session, 0, 0)


def encode_plain(command):
    return _HEADER.pack(4, 0, 0, 0) + command
