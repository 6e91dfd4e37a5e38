"""Configuration management: a replicated map, and programs that watch it for changes.

Every member has the whole configuration in memory. A program watches its own member, and sees a
change as soon as that member has applied it. Each edit is conditional on the version that the
editor read, so nobody overwrites a change that they have not seen.

    python -m examples.machines.configuration [--engine native|pysyncobj|local]
"""

from __future__ import annotations

import asyncio

from examples.machines.group import run
from statemachines import Map


async def program(config: Map, name: str) -> None:
    """Watch the configuration until it tells the program to stop."""
    async for found in config.items.watch():
        now = {item["key"]: item["value"] for item in found["items"]}
        print(f"program on {name}: version {found['version']}: {now}")
        if "stop" in now:
            return


async def edit(config: Map, who: str, version: int, value: str) -> None:
    """Change the title, unless it has been modified since ``version`` was read."""
    answer = await config.compare_and_set.aio("title", version=version, value=value)
    print(f"{who}: {'done' if answer['succeeded'] else 'refused, someone else changed it'}")


async def main(config: Map, on_n2: Map, on_n3: Map) -> None:
    """Configuration management on a replicated map."""
    title = await config.put.aio("title", "Welcome")
    programs = asyncio.gather(program(on_n2, "n2"), program(on_n3, "n3"))

    await edit(config, "alice", title["version"], "by alice")
    await edit(on_n3, "bob", title["version"], "by bob")
    await config.put.aio("debug", True)
    await config.delete.aio("debug")
    await config.put.aio("stop", True)
    await programs


if __name__ == "__main__":
    run(Map, main)
