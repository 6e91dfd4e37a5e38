"""Calls that start together are applied in that order, whatever their sizes."""

import asyncio
import random

import pytest

from consensus import Client, MethodMachine, command, proxy


class Importer(MethodMachine):
    def __init__(self):
        self.count = 0

    @command
    def add(self, record: str) -> int:
        self.count += 1
        return self.count


def generated_sizes(seed):
    rng = random.Random(seed)
    sizes = [rng.choice([0, 10, 4000]) for _ in range(rng.randrange(1001, 2500))]
    for size in 300_000, 700_000, 1_500_000:
        sizes.insert(rng.randrange(len(sizes)), size)
    return sizes


@pytest.mark.slow_variants
@pytest.mark.parametrize("sizes", [[2000] * 1100, *map(generated_sizes, range(2))])
@pytest.mark.parametrize("is_remote", [True, False])
def test_a_large_gather_keeps_its_order(replica_group, is_remote, sizes):
    group = replica_group(Importer, size=1, ports=True, checking=False, timeout_s=60)

    async def gather():
        async with Client([group.client_address("a")]) as client:
            importer = proxy(client, Importer, timeout_s=60) if is_remote else group.callers["a"][0]
            return await asyncio.gather(*(importer.add.aio("x" * size) for size in sizes))

    assert asyncio.run(gather()) == [*range(1, len(sizes) + 1)]
