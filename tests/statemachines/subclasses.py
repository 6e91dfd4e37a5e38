"""A user's subclass of a built-in machine."""

import threading

from consensus import command, query
from statemachines import Queue


class Notes:
    def __init__(self):
        super().__init__()
        self.lock = threading.Lock()
        self.notes = self.same_notes = []

    @command
    def note(self, text: str, count: int = 1) -> None:
        with self.lock:
            self.notes += [(text,)] * count

    @query
    def noted(self) -> list:
        return self.same_notes


class Jobs(Notes, Queue):
    pass
