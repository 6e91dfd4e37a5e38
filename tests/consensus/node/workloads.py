"""Generates workloads that fit into their timeouts, and so must not notice flow control."""

import asyncio
import contextlib
import random
from collections import Counter

import attrs

from consensus.node.overload import CANCELLED_MAX, SHEDDING_S

SLOW_S = 0.6
FIRST_COMMITS = 4
COMMITS_PER_SLOW_COMMAND = 10
BYTES_PER_COMMIT = 32 << 20
"""These three are the commits that the manual tells users to allow for."""


@attrs.frozen
class Workload:
    """Callers that each make ``rounds`` calls, one after the other. One round is a burst.

    Args:
        costs_s: how long the command of each caller takes.
        size: the bytes of each command.
        timeouts_s: the callers take turns to use these. Each is long enough.
        impatient_calls: so many further calls are made together, with a timeout that is too short.
        cancellations: further calls are cancelled: "none", "few" all the time, or one "import".
    """

    costs_s: tuple[float, ...] = attrs.field(repr=lambda costs_s: repr(Counter(costs_s)))
    rounds: int
    commit_s: float
    size: int
    timeouts_s: tuple[float, ...]
    impatient_calls: int
    cancellations: str

    @classmethod
    def generate(cls, seed, *, room=1.25, commits_s=(0.003, 0.003, 0.03, 0.1, 0.3)):
        """Return a workload whose shortest timeout is ``room`` times what a round needs."""
        rng = random.Random(seed)
        rounds, commit_s = rng.choice([1, 6]), rng.choice(commits_s)
        callers = rng.choice([40, 150, 500] if rounds == 1 else [12, 24, 60])
        mean_s = rng.choice([0.01, 1.2, 2, 5]) / callers
        costs_s = rng.choice(
            [
                [mean_s] * callers,
                [mean_s * rng.choice([0.2, 1, 1.8]) for _ in range(callers)],
                [SLOW_S if rng.random() < mean_s / SLOW_S else 1e-5 for _ in range(callers)],
            ]
        )
        size = rng.choice([0, 0, 0, 200_000]) if rounds == 1 else 0
        commits = FIRST_COMMITS + COMMITS_PER_SLOW_COMMAND * costs_s.count(SLOW_S)
        needed_s = sum(costs_s) + (commits + callers * size // BYTES_PER_COMMIT) * commit_s
        return cls(
            costs_s=tuple(costs_s),
            rounds=rounds,
            commit_s=commit_s,
            size=size,
            timeouts_s=tuple(room * needed_s * each for each in rng.choice([[1], [1, 2, 10]])),
            impatient_calls=rng.choice([0, 0, 1, 3]),
            cancellations=rng.choice(["none", "few", "import"]),
        )

    async def run(self, call):
        """Count the outcomes of the patient calls, which ``call`` returns."""
        outcomes, work_s = Counter(), sum(self.costs_s)

        async def work(number, seconds):
            timeout_s = self.timeouts_s[number % len(self.timeouts_s)]
            if self.rounds > 1:
                await asyncio.sleep(work_s * number / len(self.costs_s))
            for _ in range(self.rounds):
                outcome = await call(seconds, timeout_s, size=self.size)
                outcomes[outcome] += 1

        async def hurry():
            await asyncio.sleep(work_s * self.rounds / 3)
            await asyncio.gather(*(call(0, work_s / 4) for _ in range(self.impatient_calls)))

        async def give_up(calls):
            with contextlib.suppress(TimeoutError):
                started = asyncio.gather(*(call(0, self.timeouts_s[0]) for _ in range(calls)))
                await asyncio.wait_for(started, 0.3)

        async def cancel():
            await asyncio.sleep(work_s * self.rounds / 3)
            if self.cancellations == "import":
                await give_up(100)
            while self.cancellations == "few" and not workers.done():
                await give_up(CANCELLED_MAX)
                await asyncio.wait([workers], timeout=SHEDDING_S)

        workers = asyncio.gather(*(work(*each) for each in enumerate(self.costs_s)))
        await asyncio.gather(workers, hurry(), cancel())
        return outcomes
