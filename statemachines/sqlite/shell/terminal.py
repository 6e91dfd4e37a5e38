"""The interactive shell, with line editing and history from prompt_toolkit."""

from __future__ import annotations

import os
import sqlite3
import sys
from pathlib import Path

from prompt_toolkit import PromptSession
from prompt_toolkit.history import FileHistory, History, InMemoryHistory
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent

from statemachines.sqlite.shell.interpreter import Interpreter
from statemachines.sqlite.shell.statements import is_complete, split


def _open_history() -> History:
    """Return the history in a file that only the user can read, or else in memory."""
    try:
        state = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
        path = state / "raftyard" / "sql_history"
        path.parent.mkdir(parents=True, exist_ok=True)
        os.close(os.open(path, os.O_RDWR | os.O_CREAT, 0o600))
    except (OSError, RuntimeError) as error:
        print(f"The history is not saved: {error}", file=sys.stderr)
        return InMemoryHistory()
    return FileHistory(path)


def _enter(event: KeyPressEvent) -> None:
    if is_complete(event.current_buffer.text):
        event.current_buffer.validate_and_handle()
    else:
        event.current_buffer.newline(copy_margin=False)


def interact(interpreter: Interpreter) -> None:
    """Read and run statements until ``.quit`` or Ctrl-D. An error skips the rest of its input."""
    keys = KeyBindings()
    keys.add("enter")(_enter)
    session: PromptSession[str] = PromptSession(
        history=_open_history(), multiline=True, key_bindings=keys, prompt_continuation="...> "
    )
    print("Statements end with a semicolon. .help lists the commands.")
    while not interpreter.finished:
        try:
            text = session.prompt("sql*> " if interpreter.connection.in_transaction else "sql> ")
        except KeyboardInterrupt:
            continue
        except EOFError:
            return
        try:
            for statement in split(text.splitlines(keepends=True)):
                interpreter.run(statement.text)
                if interpreter.finished:
                    break
        except (sqlite3.Error, UnicodeError) as error:
            print(f"Error: {error}", file=sys.stderr)
        except KeyboardInterrupt:
            print("Interrupted. The statement may have been applied.", file=sys.stderr)
