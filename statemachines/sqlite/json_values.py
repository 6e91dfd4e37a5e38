"""Values of SQLite in JSON, which has no BLOB: a BLOB is ``{"base64": "AAE="}``."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any, TypedDict

from statemachines.sqlite.parameters import Parameters

if TYPE_CHECKING:
    from statemachines.sqlite.store.connection import Cursor


class JsonResult(TypedDict):
    """The names of the columns, the rows, and ``rowcount`` and ``lastrowid`` as in ``sqlite3``."""

    columns: list[str]
    rows: list[list[Any]]
    rowcount: int
    lastrowid: int | None


def decode_parameters(parameters: Parameters) -> Parameters:
    if isinstance(parameters, dict):
        return {name: _decode(value) for name, value in parameters.items()}
    return [_decode(value) for value in parameters]


def encode_result(cursor: Cursor) -> JsonResult:
    return {
        "columns": [column[0] for column in cursor.description or ()],
        "rows": [[_encode(value) for value in row] for row in cursor],
        "rowcount": cursor.rowcount,
        "lastrowid": cursor.lastrowid,
    }


def _decode(value: Any) -> Any:
    if not isinstance(value, dict):
        return value
    try:
        (text,) = (value[key] for key in {"base64", *value})
        return base64.b64decode(text, validate=True)
    except KeyError, TypeError, ValueError:
        raise ValueError('an object as a parameter must be {"base64": "..."}, a BLOB') from None


def _encode(value: Any) -> Any:
    return {"base64": base64.b64encode(value).decode()} if isinstance(value, bytes) else value
