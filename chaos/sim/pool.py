"""Worker processes for simulations."""

from __future__ import annotations

import multiprocessing
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from typing import Any, Final

import click

from chaos import guardian

JOBS_MAX: Final = 256


jobs_option = click.option(
    "--jobs",
    type=click.IntRange(1, JOBS_MAX),
    default=2,
    help="Number of processes.",
)


def process_pool(jobs: int) -> ProcessPoolExecutor:
    """Return a pool of new interpreters, which end with this process."""
    guardian.start()
    context = multiprocessing.get_context("spawn")
    return ProcessPoolExecutor(max_workers=jobs, mp_context=context)


def map_in_processes[T](
    jobs: int, function: Callable[..., T], *arguments: Iterable[Any]
) -> Iterator[T]:
    """Like ``map``, in ``jobs`` processes; in this one if that is 1."""
    if jobs == 1:
        yield from map(function, *arguments)
        return
    with process_pool(jobs) as pool:
        yield from pool.map(function, *arguments)
