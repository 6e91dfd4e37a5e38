"""Measures the steps in which a member builds an index. A long step could cause an election."""

from __future__ import annotations

import time
from itertools import pairwise

import click

from benchmarks.library.indexes.machine import Jobs, new_job
from consensus import Table
from consensus.codec.table.keys import order_of
from consensus.codec.table.lookups import declare_steps
from consensus.codec.table.parts import paths_of
from consensus.codec.table.rows import SEPARATOR, Rows


def table_of(count: int) -> Table[int, object]:
    """Return jobs with different owners. Their texts are edited, because encoding takes minutes."""
    codec = Jobs._raftyard_methods.codec.for_rows()
    before, _, after = codec.dumps(new_job(0, "OWNER")).partition("OWNER")
    texts = [f"{n}{SEPARATOR}{before}person {n * 7919 % 1_000_003}{after}" for n in range(count)]
    table: Table[int, object] = Table()
    table._rows = Rows.of_texts(list(map(order_of, range(count))), texts, 0)
    table._codec = codec
    return table


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rows", type=click.IntRange(min=1), default=1_000_000)
@click.option("--field", "fields", multiple=True, default=["request.owner"], help="Repeatable.")
def main(rows: int, fields: tuple[str, ...]) -> None:
    """Build one index as a member does when it loads a state."""
    table = table_of(rows)
    times_s = [time.thread_time()]
    times_s.extend(time.thread_time() for _ in declare_steps(table, [paths_of(fields)]))
    times_s.append(time.thread_time())
    if len(table.order_by(*fields)) != rows:
        raise click.ClickException("the index lacks rows")
    row_us = 1e6 * (times_s[-1] - times_s[0]) / rows
    longest_ms = 1e3 * max(end - start for start, end in pairwise(times_s))
    click.echo(
        f"{rows:,} rows: {row_us:.1f} CPU µs each; the longest step took {longest_ms:.0f} ms"
    )


if __name__ == "__main__":
    main()
