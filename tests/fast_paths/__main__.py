"""Compares the three modes for the seeds from the first argument to before the second."""

import sys

from tests.fast_paths.comparison import differences, run

BATCH = 20

seeds, count = range(*map(int, sys.argv[1:] or ["200"])), 0
for start in range(0, len(seeds), BATCH):
    batch = seeds[start : start + BATCH]
    general = run("off", batch, served_seeds=batch[:1])
    for mode in "usual", "large":
        for difference in differences(general, run(mode, batch, served_seeds=batch[:1])):
            count += 1
            print(f"{mode}: {difference}")
    print(f"up to seed {batch[-1]}: {count} differences", flush=True)
sys.exit(bool(count))
