"""Options that are lists of counts, as in ``--callers 1,64,256``."""

from __future__ import annotations

from typing import Final

import click

COUNT_MAX: Final = 10_000


def counts(
    _: click.Context, option: click.Parameter, text: str, count_max: int = COUNT_MAX
) -> tuple[int, ...]:
    """Return "1,64,256" as numbers; a click callback.

    Raises:
        click.BadParameter: an item is no number from 1 to ``count_max``.
    """
    items = text.split(",")
    for item in items:
        if not item.strip().isdigit() or not 0 < int(item) <= count_max:
            raise click.BadParameter(
                f"{item!r} is not a number from 1 to {count_max}; write {option.opts[0]} 1,64,256"
            )
    return tuple(map(int, items))
