"""Machines whose logs the tests read and replay."""

import threading
from datetime import date

from consensus import (
    BytesSnapshot,
    MethodMachine,
    Refused,
    StateMachine,
    command,
    context,
    migration,
    query,
)

THREADS = []


class Diary(MethodMachine, label=""):  # so that its first command has the index 1
    def __init__(self):
        self.pages = []

    @command
    def write(self, text: str, day: date | None = None) -> int:
        THREADS[:] = [threading.current_thread()]  # raftyard: allow
        if not text:
            raise Refused("no text")
        self.pages.append((text, day, context.now(), context.uuid4()))
        return len(self.pages)

    @command
    def tear_out(self, number: int) -> None:
        password = f"hidden-{number}"
        try:
            self._remove(number, password)
        except IndexError as error:
            raise LookupError("no such page") from error

    @command
    def write_later(self, text: str, after: float) -> None:
        context.schedule(self.write, text, after=after)

    def _remove(self, number, password):
        del self.pages[number]

    @query
    def read(self) -> list:
        return self.pages

    @query
    def texts(self) -> list[str]:
        return [text for text, *_ in self.pages]


class LoudDiary(Diary, version=2, renamed_from="Diary"):
    @migration(2)
    def capitalize(self) -> None:
        self.pages = [(text.upper(), *rest) for text, *rest in self.pages]


class Tape(StateMachine):
    def __init__(self):
        self.data = b""

    def apply(self, entry):
        self.data += entry.command

    def query(self, request):
        return self.data

    def snapshot(self):
        return BytesSnapshot(self.data)

    def restore(self, data):
        self.data = data
