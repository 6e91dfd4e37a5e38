"""Compares the lines, prints each undocumented difference, and exits with 1 if there is any."""

import argparse
import collections
import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from chaos.cluster.namespaces import _unshare
from tests.differential.commands.documented import DIFFERENCES, explain
from tests.differential.commands.generator import all_lines
from tests.differential.commands.runner import running
from tests.forking.popen import Forking


def isolate():
    """Enter a new network namespace: a program that ignores an endpoint uses the default port."""
    _unshare()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for name in [name for name in os.environ if name.startswith("ETCD")]:
        del os.environ[name]
    # A shell ignores SIGINT for background jobs, and the programs would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def compare(lines):
    """Return how many lines have each documented difference, and how many have another one."""
    seen, equal, failed = collections.Counter(), 0, 0
    with (
        tempfile.TemporaryDirectory() as directory,
        contextlib.closing(Forking()),
        running(Path(directory)) as runner,
    ):
        for line in lines:
            theirs, ours = runner.outcomes(line)
            reasons = explain(line, theirs, ours)
            seen.update(reasons or ())
            equal += reasons == []
            if reasons is None:
                failed += 1
                print(f"{line}\n  etcd:  {theirs!r:.2000}\n  kvctl: {ours!r:.2000}", flush=True)
    documented = len(lines) - equal - failed
    print(f"{len(lines)} lines: {equal} equal, {documented} documented, {failed} undocumented")
    return seen, failed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--match", default="", help="only lines that match this regular expression")
    parser.add_argument("--every", type=int, default=1, metavar="N", help="only every Nth line")
    parser.add_argument("--first", type=int, default=0, help="the number of the first line")
    options = parser.parse_args()
    isolate()
    generated = all_lines()
    lines = [line for line in generated if re.search(options.match, str(line))]
    lines = lines[options.first :: options.every]
    seen, failed = compare(lines)
    for difference in DIFFERENCES:
        print(f"{seen[difference]:5} {difference.words}")
    has_outdated_entry = lines == generated and len(seen) < len(DIFFERENCES)
    return int(bool(failed) or has_outdated_entry or not lines)


if __name__ == "__main__":
    sys.exit(main())
