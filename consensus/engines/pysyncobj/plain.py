"""Reads PySyncObj's pickles as plain data, so that neither a peer nor a file can run code.

PySyncObj has no setting for this, so its function ``pickle.loads`` is replaced. A program may also
use PySyncObj itself, with real pickles. The replacement therefore applies only to a thread that is
inside ``plain_data_only``, and the engine must let PySyncObj read or tick only there.
"""

from __future__ import annotations

import contextlib
import io
import pickle
import threading
from collections.abc import Callable, Iterator
from typing import Any, Final

import pysyncobj.pickle

_BYTES: Final[dict[tuple[str, str], Callable[..., bytes]]] = {
    ("_codecs", "encode"): lambda text, _: text.encode("latin-1"),
    ("__builtin__", "bytes"): lambda: b"",
}
"""Replacements for the two functions with which protocol 2 of pickle writes bytes."""

_thread: Final = threading.local()
_loads_anything: Final = pysyncobj.pickle.loads


class _PlainUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module, name) not in _BYTES:
            raise pickle.UnpicklingError(f"it contains {module}.{name}")
        return _BYTES[module, name]


def loads(data: bytes) -> Any:
    """Return numbers, strings, bytes and built-in containers; raise for any other class."""
    return _PlainUnpickler(io.BytesIO(data)).load()


@contextlib.contextmanager
def plain_data_only() -> Iterator[None]:
    """Make PySyncObj use ``loads`` in this thread."""
    _thread.loads = loads
    try:
        yield
    finally:
        del _thread.loads


pysyncobj.pickle.loads = lambda data: getattr(_thread, "loads", _loads_anything)(data)
