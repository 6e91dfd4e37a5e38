"""Failing disks, through FUSE, and damage to the files of a stopped member.

At the end all targets that stopped are restarted: a member stops correctly after an I/O error.
Damaged files are restored only if the member could not serve with them, and so has not continued
from them.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any, ClassVar, Final

import attrs

from chaos.cluster.targets.program import ProgramTarget, halt_reason
from chaos.lossyfs.volatile import CrashMode
from chaos.nemesis.injectors.base import Injector
from chaos.nemesis.injectors.processes import RestartAtEnd

SERVING_TIMEOUT_S: Final = 5.0
"""A target that runs but does not serve after this time is restarted."""

BLOCK_BYTES: Final = 4096
POLL_S: Final = 0.1


@attrs.define(eq=False)
class PowerLoss(RestartAtEnd):
    """disk.power_loss: all targets are killed before any disk loses its unsynced writes."""

    _lost: dict[str, int] = attrs.field(factory=dict)

    async def start(self) -> None:
        await self.cluster.kill(self.targets, self)
        mode = CrashMode(self.option("leaves", str))
        self._lost = {
            target: await asyncio.to_thread(self.cluster.disks[target].crash, mode)
            for target in self.targets
        }

    async def evidence(self) -> str:
        """The target is down; the number of lost changes may be 0."""
        found = await self.not_serving(self.targets[:1])
        lost = ", ".join(f"{member} {count}" for member, count in self._lost.items())
        return f"{found}; unsynced changes lost: {lost}" if found else ""


class _ServingInjector(Injector):
    """The base class of faults after which the target may or may not serve."""

    async def serves_soon(self, member: str) -> bool:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + SERVING_TIMEOUT_S
        while not await self.cluster.serves(member):
            if loop.time() > deadline or not self.cluster.processes[member].running:
                return False
            await asyncio.sleep(POLL_S)
        return True


@attrs.define(eq=False)
class FailingDisk(_ServingInjector):
    """Faults that are a setting of the lossy disk, which counts their effects."""

    SETTINGS: ClassVar[Mapping[str, tuple[str, str, str]]] = {
        "disk.sync_error": ("sync_errors", "count", "sync errors"),
        "disk.read_error": ("read_errors", "count", "read errors"),
        "disk.full": ("full", "", "refused for space"),
        "disk.stall": ("stalled", "", "stalled syncs"),
        "disk.slow": ("sync_delay_ms", "delay_ms", "slow syncs"),
    }
    """The disk's setting for each fault, the option with its value, and the disk's counter."""

    _before: dict[str, int] = attrs.field(factory=dict)

    async def start(self) -> None:
        self._before = await self._counts()
        restart = self.fault.kind == "disk.read_error"  # a member reads when it starts
        if restart:
            await self.cluster.kill(self.targets, self)
        setting, option, _ = self.SETTINGS[self.fault.kind]
        settings: dict[str, Any] = {setting: self.option(option, int) if option else True}
        for target in self.targets:
            await asyncio.to_thread(self.cluster.disks[target].command, **settings)
        if restart:
            await self.cluster.restart(self.targets, self)

    async def evidence(self) -> str:
        for target, count in (await self._counts()).items():
            times = count - self._before[target]
            if times > 0:
                return f"the disk of {target}: {times} {self.SETTINGS[self.fault.kind][2]}"
        return ""

    async def stop(self) -> None:
        """Heal the disks and start the targets that ended.

        After errors, also restart those that do not serve. After delays they must recover alone.
        """
        await asyncio.gather(
            *(asyncio.to_thread(self.cluster.disks[target].heal) for target in self.targets)
        )
        await self.cluster.restart(self.targets, self)
        if self.fault.kind in ("disk.stall", "disk.slow"):
            return
        for target in self.targets:
            if not await self.serves_soon(target):
                await self.cluster.kill([target], self)
                await self.cluster.restart([target], self)

    async def _counts(self) -> dict[str, int]:
        name = self.SETTINGS[self.fault.kind][2]
        return {
            target: (await asyncio.to_thread(self.cluster.disks[target].counts)).get(name, 0)
            for target in self.targets
        }


@attrs.define(eq=False)
class Damage(_ServingInjector):
    """disk.bit_flip and disk.truncate."""

    evidence_timeout_s: ClassVar[float] = 30.0
    """The member must start, and the others must repair it."""

    _change: str = ""
    _file: Path | None = None

    @property
    def _copy(self) -> Path:
        return self.cluster.directory / f"undamaged-{self.targets[0]}"

    async def start(self) -> None:
        target = self.targets[0]
        await self.cluster.kill([target], self)
        self._change = await asyncio.to_thread(self._damage, target)
        await self.cluster.restart([target], self)

    async def evidence(self) -> str:
        """The damage, and whether the member serves or ended because of it."""
        target = self.targets[0]
        process = self.cluster.processes[target]
        if not self._change:
            return ""
        if not process.running:
            lines = [line for line in process.log_tail().splitlines() if '"info"' not in line]
            last = "".join(lines[-1:])
            return f"{self._change}; it ended with exit code {process.exit_code}: {last}"
        if await self.cluster.serves(target):
            return f"{self._change}; it serves"
        if isinstance(self.cluster.target, ProgramTarget):  # It may outlive its halted Replica.
            reason = await halt_reason(self.cluster.direct_addresses[target])
            return reason and f"{self._change}; it has halted: {reason}"
        return ""

    async def stop(self) -> None:
        target = self.targets[0]
        if await self.serves_soon(target) or self._file is None:
            return
        await self.cluster.kill([target], self)
        await asyncio.to_thread(shutil.copy2, self._copy, self._file)
        await self.cluster.restart([target], self)

    def _damage(self, target: str) -> str:
        """Damage one file and describe the damage; return "" if there is no file."""
        directory = self.cluster.data_directory(target)
        files = written_files(directory, self.option("files", str))
        if not files:
            return ""
        self._file = self.rng.choice(files)
        shutil.copy2(self._file, self._copy)
        data = bytearray(self._file.read_bytes())
        name = f"{target}'s {self._file.relative_to(directory)}"
        end = len(data.rstrip(b"\0"))
        if self.fault.kind == "disk.truncate":
            kept = max(0, end - self.option("bytes", int))
            with self._file.open("r+b") as file:
                file.truncate(kept)
            return f"{name} was truncated from {len(data)} to {kept} bytes"
        offsets = self._flip_bits(data, end)
        with self._file.open("r+b") as file:
            for offset in offsets:
                file.seek(offset)
                file.write(data[offset : offset + 1])
        return f"{len(offsets)} bits of {name} were flipped, the first at byte {offsets[0]}"

    def _flip_bits(self, data: bytearray, end: int) -> list[int]:
        """Flip bits in blocks with content, before their trailing zeros; return the offsets."""
        blocks = [at for at in range(0, end, BLOCK_BYTES) if any(data[at : at + BLOCK_BYTES])]
        offsets = []
        for _ in range(self.option("bits", int)):
            block = self.rng.choice(blocks)
            content = data[block : min(block + BLOCK_BYTES, end)].rstrip(b"\0")
            offset = self.rng.randrange(block, block + len(content))
            data[offset] ^= 1 << self.rng.randrange(8)
            offsets.append(offset)
        return offsets


def written_files(directory: Path, which: str) -> list[Path]:
    """Return the sorted non-empty files of a member: of its log, of its database, or any.

    Log files are in a directory called wal (native, etcd) or have the suffix .journal; all other
    files except locks belong to the database.
    """
    found = []
    for path in sorted(directory.rglob("*")):
        if not path.is_file() or "lock" in path.name:
            continue
        is_log = path.parent.name == "wal" or path.suffix == ".journal"
        if (which == "any" or is_log == (which == "log")) and path.read_bytes().strip(b"\0"):
            found.append(path)
    return found


class Wipe(Injector):
    @property
    def _saved(self) -> Path:
        return self.cluster.directory / f"aside-{self.targets[0]}"

    async def start(self) -> None:
        target = self.targets[0]
        await self.cluster.kill([target], self)
        self._saved.mkdir()
        await asyncio.to_thread(_move_all, self.cluster.data_directory(target), self._saved)

    async def evidence(self) -> str:
        found = await self.not_serving(self.targets)
        return f"{found}; its data is missing" if found else ""

    async def stop(self) -> None:
        target = self.targets[0]
        await asyncio.to_thread(_move_all, self._saved, self.cluster.data_directory(target))
        self._saved.rmdir()
        await self.cluster.restart([target], self)


def _move_all(source: Path, target: Path) -> None:
    for path in source.iterdir():
        shutil.move(path, target / path.name)
