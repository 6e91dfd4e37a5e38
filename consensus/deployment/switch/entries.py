"""The formats of a switch in the log and in snapshots.

A *step* is a log entry that advances a switch, such as Begin. The *label* is a program's build ID.

- A step is ``STEP_PREFIX`` and its fields as JSON. The header of an activation precedes it. In old
  logs, a step can be missing the fields ``layout`` and ``levels``.
- A member with a label puts ``COMMAND_KIND`` and the label's digest in front of its commands,
  behind the header of an activation. A command without that header has the empty label.
- A migration during a switch has ``MIGRATION_KIND`` and the digest, also for the empty label.
  From release 0.13, the header of an activation precedes them.
- The section ``$switch`` of a snapshot has one line with ``SwitchState.fields``.
"""

from __future__ import annotations

import functools
import hashlib
import json
from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from typing import Final, NamedTuple, cast

from consensus.deployment.switch.rules import (
    Action,
    Kind,
    MigrationLevel,
    SwitchState,
    SwitchStep,
)
from consensus.deployment.versions import activation
from consensus.errors import InvalidCommand
from consensus.machines.signatures.encoding import decode_call
from consensus.machines.signatures.prefixes import prefix_of
from consensus.machines.state.frames import read_sections
from consensus.node.layer import VOTE_PREFIX
from consensus.runtime.releases import RELEASES, Release
from consensus.services.deduplication.headers import MAGIC
from consensus.services.snapshots import LinesSnapshot
from consensus.services.time.schedule import TIME
from consensus.statemachine import StateSnapshot, Steps
from consensus.types import Committed

SWITCH: Final = "$switch"
STEP_PREFIX: Final = MAGIC + b"s raftyard switch 1 "
_STEP_BY_RELEASE: Final = {
    release: activation.HEADER.pack(activation.HEADER_KIND, *release) + STEP_PREFIX
    for release in RELEASES
}
LOGGED_STEPS: Final = tuple(_STEP_BY_RELEASE.values())
_STEPS_RELEASE: Final[Release] = (0, 8)
"""The first release that reads all steps. A step activates no later one by default, so that a
program with an older Raftyard can return after an aborted switch."""
COMMAND_KIND: Final = MAGIC + b"l"
MIGRATION_KIND: Final = MAGIC + b"m"
_MIGRATION_BY_RELEASE: Final = {
    release: activation.HEADER.pack(activation.HEADER_KIND, *release) + MIGRATION_KIND
    for release in RELEASES
}
LOGGED_MIGRATIONS: Final = tuple(_MIGRATION_BY_RELEASE.values())
DIGEST_BYTES: Final = 8
HEADER_BYTES: Final = len(COMMAND_KIND) + DIGEST_BYTES

_TIME_PREFIX: Final = prefix_of(TIME)


class LabelledCommand(NamedTuple):
    """A logged command without the headers of the activation and of the label."""

    kind: Kind
    digest: bytes
    command: bytes

    def has_label(self, label: str) -> bool:
        """Return whether a member with this label has proposed the command."""
        return self.digest == digest_of(label)


@functools.lru_cache(maxsize=16)
def digest_of(label: str) -> bytes:
    """Return the bytes that stand for a label in the headers of commands."""
    return hashlib.sha256(label.encode()).digest()[:DIGEST_BYTES]


def command_header(label: str) -> bytes:
    """Return the header for the commands of a member with this label."""
    return COMMAND_KIND + digest_of(label) if label else b""


def encode_migration(label: str, command: bytes, release: Release) -> bytes:
    """Return a script or a migration as it is logged between Migrate and Finish.

    It activates ``release``, because it was written and tested for the Raftyard of its program.
    """
    return _MIGRATION_BY_RELEASE[release] + digest_of(label) + command


def encode_step(step: SwitchStep, release: Release = _STEPS_RELEASE) -> bytes:
    """Serialize a step, with a header that activates ``release``."""
    fields = step._asdict()
    for optional in SwitchStep._field_defaults:
        if not fields[optional]:
            del fields[optional]
    return _STEP_BY_RELEASE[release] + json.dumps(fields).encode()


def read_entry(logged: bytes) -> SwitchStep | LabelledCommand:
    """Parse a log entry into a step, or into a command with its kind and its label's digest."""
    _, command = activation.split_header(logged)
    if command.startswith(STEP_PREFIX):
        fields = json.loads(command.removeprefix(STEP_PREFIX))
        step = SwitchStep(**{name: fields[name] for name in SwitchStep._fields if name in fields})
        levels = tuple(MigrationLevel(*level[:3]) for level in step.levels)
        return step._replace(action=Action(step.action), levels=levels)
    kind = Kind.MIGRATION if command.startswith(MIGRATION_KIND) else Kind.COMMAND
    digest = digest_of("")
    if command.startswith((COMMAND_KIND, MIGRATION_KIND)):
        digest = command[len(COMMAND_KIND) : HEADER_BYTES]
        command = command[HEADER_BYTES:]
    if _sets_clock(command) or command.startswith(VOTE_PREFIX):
        kind = Kind.FRAMEWORK
    return LabelledCommand(kind, digest, command)


def has_step(commands: Iterable[bytes]) -> bool:
    return any(map(bytes.startswith, commands, repeat(LOGGED_STEPS)))


def steps_in(runs: Iterable[Committed]) -> Iterator[tuple[int, SwitchStep]]:
    """Yield each step among committed commands, with its index."""
    for run in runs:
        for index, command in enumerate(run.commands if has_step(run.commands) else (), run.index):
            if command.startswith(LOGGED_STEPS):
                yield index, cast(SwitchStep, read_entry(command))


def _sets_clock(command: bytes) -> bool:
    """Return whether a command only updates the group's replicated time or its kept timers.

    The framework logs such updates as calls of its internal machine ``$time``. The call ``run`` of
    that machine does not count: it fires a timer, and so runs the program's code.
    """
    if not command.startswith(_TIME_PREFIX):
        return False
    try:
        return decode_call(command.removeprefix(_TIME_PREFIX)).method != "run"
    except InvalidCommand:  # the bytes of a plain machine
        return False


def without_program_headers(logged: bytes) -> bytes:
    """Return an entry without the headers of the activation and of the label."""
    _, command = activation.split_header(logged)
    return command[HEADER_BYTES:] if command.startswith((COMMAND_KIND, MIGRATION_KIND)) else command


def read_section(chunks: Iterable[bytes]) -> SwitchState:
    return SwitchState(*json.loads(b"".join(chunks)))


def peek_section(chunks: Iterable[bytes]) -> tuple[SwitchState, Iterable[bytes]]:
    """Return the switch state at the start of a snapshot, and the snapshot's complete chunks."""
    rest = iter(chunks)
    seen = []

    def recorded() -> Iterator[bytes]:
        for chunk in rest:
            seen.append(chunk)
            yield chunk

    first = next(read_sections(recorded()))
    state = read_section(first.chunks) if first.name == SWITCH else SwitchState()
    return state, chain(seen, rest) if rest is chunks else chunks


class SwitchSection:
    """The replicated ``SwitchState``, as the section ``$switch`` of a snapshot."""

    def __init__(self) -> None:
        self.value = SwitchState()

    def __bool__(self) -> bool:
        return self.value != SwitchState()

    def snapshot(self) -> StateSnapshot:
        fields = self.value.fields()
        return LinesSnapshot(lambda: [fields])

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        self.value = read_section(chunks)
        yield None
