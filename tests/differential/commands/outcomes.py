"""Removes from an outcome what differs between two runs of the same program."""

import json
import re
from typing import NamedTuple

from tests.differential.commands.states import LEASE

REVISION = re.compile(r'((?<!auth)revision"? ?[:= ] ?)([1-9]\d*)', re.IGNORECASE)
ID = re.compile(r" *\b[0-9a-f]{11,20}\b")
VARYING = {
    r"\b[\d.]+(ms|µs|s)\b(?!\))": "TIME",
    r'(remaining\(|"ttl":|"TTL" : )(8\d{4}|90000)': r"\1TTL",
    r"(?i)(authRevision\W+)\d+": r"\1N",
    r"127\.1\.\d+\.\d+": "HOST",
    r"(?<=/)\d{20}": "INDEX",
    # The key of a candidate ends with a random lease ID.
    r'L2VsZWN0[^"]*': "L2VsZWN0",
    r"(?<=\\x6e\\x2f).*": "",
    r" *([|│]) *": r"\1",
    r"\+-[-+]+": "+",
    r"[┌├└].*": "┼",
}


class Outcome(NamedTuple):
    """``errors`` is not compared, because kvctl has its own messages.

    Nor is ``has_written``, which tells whether the program has changed a key.
    """

    status: int
    output: str
    state: str
    errors: str
    has_written: bool = False

    def agrees_with(self, other):
        return (self.status, self.output, self.state) == (other.status, other.output, other.state)


def normalized(line, outcome, initial):
    """``initial`` has the values of the placeholders. The server's own ID remains visible."""
    first_revision, member = initial["r1"], initial.get("member", "0")
    known = member, str(int(member, 16)), f"{LEASE:016x}"
    text = REVISION.sub(lambda m: f"{m[1]}{int(m[2]) - first_revision + 1}", outcome.output)
    if outcome.status and re.search("^usage:", text, re.IGNORECASE | re.MULTILINE):
        outcome, text = outcome._replace(errors=text + outcome.errors), ""
    text = _masked(text, known)
    is_sorted = "--sort" in line.words and "--sort=false" not in line.words
    if line.command.startswith("member") or (line.command == "ls" and not is_sorted):
        text = _unordered(text)
    return outcome._replace(output=text, state=_masked(outcome.state, known))


def _masked(text, known_ids):
    for pattern, replacement in VARYING.items():
        text = re.sub(pattern, replacement, text)
    return ID.sub(lambda found: found[0] if found[0].strip() in known_ids else " 1111", text)


def _unordered(text):
    """Members are in the order of their random IDs, and etcd lists a directory in any order."""
    if text.startswith("{"):
        answer = json.loads(text)
        answer["members"].sort(key=str)
        return json.dumps(answer)
    text = re.sub(r'(?<=CLUSTER=")[^"]*', lambda m: ",".join(sorted(m[0].split(","))), text)
    return "".join(sorted(text.splitlines(keepends=True), key=lambda row: row.lstrip("|│+┼")))
