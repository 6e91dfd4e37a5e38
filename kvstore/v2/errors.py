"""Errors of etcd's v2 API."""

from __future__ import annotations

from typing import Final, NamedTuple


class ErrorCode(NamedTuple):
    """The number and text of an error, which clients match, and its HTTP status."""

    number: int
    text: str
    http_status: int = 400


KEY_NOT_FOUND: Final = ErrorCode(100, "Key not found", 404)
COMPARE_FAILED: Final = ErrorCode(101, "Compare failed", 412)
NOT_A_FILE: Final = ErrorCode(102, "Not a file", 403)
NOT_A_DIRECTORY: Final = ErrorCode(104, "Not a directory")
KEY_EXISTS: Final = ErrorCode(105, "Key already exists", 412)
ROOT_IS_READ_ONLY: Final = ErrorCode(107, "Root is read only")
DIRECTORY_NOT_EMPTY: Final = ErrorCode(108, "Directory not empty", 403)
UNAUTHORIZED: Final = ErrorCode(110, "The request requires user authentication", 401)
PREV_VALUE_REQUIRED: Final = ErrorCode(201, "PrevValue is Required in POST form")
TTL_NOT_A_NUMBER: Final = ErrorCode(202, "The given TTL in POST form is not a number")
INDEX_NOT_A_NUMBER: Final = ErrorCode(203, "The given index in POST form is not a number")
INVALID_FIELD: Final = ErrorCode(209, "Invalid field")
INVALID_FORM: Final = ErrorCode(210, "Invalid POST form")
REFRESH_WITH_VALUE: Final = ErrorCode(211, "Value provided on refresh")
REFRESH_WITHOUT_TTL: Final = ErrorCode(212, "A TTL must be provided on refresh")
RAFT_INTERNAL: Final = ErrorCode(300, "Raft Internal Error", 500)
INDEX_CLEARED: Final = ErrorCode(401, "The event in requested index is outdated and cleared")


class V2Error(Exception):
    """A refused request; its text is etcd's: ``100: Key not found (/a) [7]``."""

    def __init__(self, code: ErrorCode, cause: str, index: int = 0) -> None:
        super().__init__(f"{code.number}: {code.text} ({cause}) [{index}]")
        self.code = code
        self.cause = cause
        self.index = index


class PermanentDirectory(V2Error):
    """A TTL was not set, because it would delete the keys of a directory that had no TTL."""

    def __init__(self, key: str, index: int) -> None:
        super().__init__(NOT_A_FILE, key, index)
