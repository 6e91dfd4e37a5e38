"""The settings that ``chaos`` gives to the ``Replica`` in a user's program.

They come in an environment variable, so that the tested program is the one that is deployed.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.settings import MemberSettings

log = get_logger("consensus.hosting.fault_test")

FAULT_TEST_VARIABLE: Final = "RAFTYARD_FAULT_TEST"


@attrs.frozen(kw_only=True)
class FaultTest:
    """The settings of one member.

    Args:
        address, members: the peer addresses that the program must pass to its ``Replica``.
        directory: the member's data must be in this directory, which faults of disks affect.
        control_port: a further client port on the loopback address, without TLS.
        checking: turns on the checking mode.
        options: these options of the engine replace those of the program.
        secret: protects the peer port, unless the program does so itself.
    """

    address: str
    members: Sequence[str]
    directory: str
    control_port: int
    checking: bool
    options: Mapping[str, Any]
    secret: str | None = None

    @property
    def control_address(self) -> str:
        return f"127.0.0.1:{self.control_port}"

    def as_environment(self) -> dict[str, str]:
        return {FAULT_TEST_VARIABLE: json.dumps(attrs.asdict(self))}

    def apply(self, settings: MemberSettings) -> MemberSettings:
        """Return the settings for the test. They lead to no real group and to no real data."""
        if settings.address != self.address or set(settings.members.values()) != set(self.members):
            raise ConfigError(
                f"chaos expects a Replica at {self.address} with the members "
                f"{','.join(self.members)}, but this one is at {settings.address} with "
                f"{','.join(settings.members.values())}. Pass {{address}} and {{members}} to it"
            )
        directory = settings.directory
        if not directory.is_relative_to(self.directory):
            with contextlib.suppress(OSError), _record_of(self.directory).open("a") as record:
                print(json.dumps(str(directory)), file=record)
            directory = Path(self.directory)
        log.warning(
            f"{FAULT_TEST_VARIABLE} is set, so this member has the settings of a test",
            directory=str(directory),
            unprotected_port=self.control_address,
        )
        options = {**settings.options, **self.options}
        if settings.secret is None and not options.get("tls_server"):
            settings = attrs.evolve(settings, secret=self.secret)
        return attrs.evolve(settings, directory=directory, join=False, options=options)


def replaced_directories(directory: Path) -> list[str]:
    """Return the different paths that a member has chosen, and that ``directory`` has replaced."""
    try:
        lines = _record_of(directory).read_text().splitlines()
    except FileNotFoundError:
        return []
    return [json.loads(line) for line in dict.fromkeys(lines)]


def _record_of(directory: Path | str) -> Path:
    return Path(f"{directory}.replaced")  # Faults of disks do not reach it there.


def current_fault_test() -> FaultTest | None:
    """Return the settings in the environment, or None outside a fault test."""
    text = os.environ.get(FAULT_TEST_VARIABLE)
    if not text:
        return None
    try:
        return FaultTest(**json.loads(text))
    except (TypeError, ValueError) as error:
        raise ConfigError(
            f"{FAULT_TEST_VARIABLE} was not set by this release of chaos: {error}"
        ) from None
