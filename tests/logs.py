"""Collects the events that Raftyard logs."""

import contextlib
import logging
from types import SimpleNamespace
from unittest import mock

from consensus.runtime.logs import Logger


@contextlib.contextmanager
def capture_logs():
    """Yield a list that gets all events instead of ``logging``, each as a dict of its fields."""
    events = []

    def handle(record):
        event = {"event": record.msg.event, "log_level": record.levelname.lower()}
        error = {"exc_info": record.exc_info[1]} if record.exc_info else {}
        events.append({**record.msg.fields, **error, **event})

    with mock.patch.object(Logger, "server", SimpleNamespace(level=logging.DEBUG, handle=handle)):
        yield events
