"""The intended differences. Each entry removes its own difference, and the rest must be equal."""

import re
from collections.abc import Callable
from typing import NamedTuple

from tests.differential.commands.samples import MISSING


class Difference(NamedTuple):
    """``words`` are in COMPATIBILITY.md, and ``lines`` is a pattern for the affected lines."""

    words: str
    lines: str
    remove: Callable


def rewritten(their_edits, our_edits=None):
    """Apply regular expressions with their replacements to the outputs."""

    def edit(outcome, edits):
        for pattern, text in edits.items():
            outcome = outcome._replace(output=re.sub(pattern, text, outcome.output, flags=re.M))
        return outcome

    return lambda theirs, ours: (edit(theirs, their_edits), edit(ours, our_edits or {}))


def exits(their_status, our_status, error="", *, changes_state=False):
    """Accept these exit codes, if one of the programs prints the error.

    If kvctl fails, it must not have written. If it succeeds, the states must still be equal, unless
    the command ``changes_state``.
    """

    def remove(theirs, ours):
        is_expected = (theirs.status, ours.status) == (their_status, our_status)
        has_error = re.search(error, theirs.errors + ours.errors)
        if not (is_expected and has_error) or (ours.status and ours.has_written):
            return theirs, ours
        return (ours if ours.status or changes_state else ours._replace(state=theirs.state)), ours

    return remove


def other_text(theirs, ours):
    return (theirs._replace(output=ours.output) if theirs.output and ours.output else theirs), ours


def other_state(pattern):
    return lambda theirs, ours: (theirs._replace(state=re.sub(pattern, "", theirs.state)), ours)


def interrupted(theirs, ours):
    return (
        theirs._replace(status=130) if (theirs.status, ours.status) == (0, 130) else theirs
    ), ours


CELL = r"[^|\n]*\|"
STATUS_OF_3_4 = rewritten(
    {
        r"^(\S+, \S+, \S+, )\S*, (.*?, ).*?%, .*?, (.*), , false$": r"\1\2\3",
        rf"^(\|{CELL * 3}){CELL}({CELL})({CELL}){CELL}({CELL})({CELL * 6}).*": r"\1\2\5\3\4",
        r'^"(StorageVersion|Downgrade\w+)".*\n': "",
        r'^("DBSizeInUse.*\n.*\n)((?:.+\n)+)': r"\2\1",
    },
    {r'("RaftIndex".*\n)"RaftTerm".*\n': r"\1"},
)
LAST_COLUMN = {r", [^,\n]*$": "", rf"(?<=\|){CELL}$": ""}
ABSENT = "|".join(f"^{tool} {name} " for tool, names in MISSING.items() for name in names)

DIFFERENCES = [
    Difference("| missing commands", ABSENT, exits(0, 1, "unknown command")),
    Difference("`-w protobuf`", "protobuf", exits(0, 4)),
    Difference("`completion powershell`", "powershell", exits(0, 1)),
    Difference("`-o extended`", "output=(extended|json)", exits(0, 1)),
    Difference("own texts", r"help|versio|option|completio| -v\b", other_text),
    Difference("ASCII borders", "table", rewritten({"│": "|", "┼": "+"})),
    Difference("| `endpoint status`", "endpoint.* statu", STATUS_OF_3_4),
    Difference("no hash revision", "hashk", rewritten(LAST_COLUMN | {'"HashRevision.*\n': ""})),
    Difference(
        "no storage version",
        "snapshot.* statu",
        rewritten(LAST_COLUMN | {',"version":""|"Version.*\n': ""}),
    ),
    Difference("no server version", "snapshot sav", rewritten({"Server version.*\n": ""})),
    Difference("no duration", "defra", rewritten({r"\. took TIME": ""})),
    Difference('no "as learner"', "member.* ad", rewritten({" as learner": ""})),
    Difference("ends with a space", "alarm", rewritten({r" +(alarm:\w+)$": r" \1 "})),
    Difference('`"Revision" : 0`', "fields", rewritten({}, {'"Revision" : 0\n': ""})),
    Difference(
        "`ResponsePut`",
        "txn.*json",
        rewritten({r"response_\w+": lambda name: name[0].title().replace("_", "")}),
    ),
    Difference("prints a confirmation", "restor", rewritten({}, {"^Restored .*\n": ""})),
    Difference("`--wal-dir`", "wal-dir", other_state(r'(?<=\.etcd"), "directory"')),
    Difference(
        "derives `--initial-cluster`",
        "^(?!.*--initial-cluster=).*restore",
        exits(1, 0, "find local name|initial-cluster", changes_state=True),
    ),
    Difference("`get --count-only`", "count-only", exits(128, 0, "count-only is only for")),
    Difference("`auth status -w fields`", "auth status -w fields", exits(4, 0)),
    Difference("unusable TLS file", "none.pem|--cert= ", exits(128, 1)),
    Difference("a wrong password gives", "username=root:wrong", exits(4, 2)),
    Difference("`CancelReason`", "watch.*json", rewritten({',"CancelReason":""': ""})),
    Difference("`(prefix )`", "role get", rewritten({}, {r" \(prefix \)": ""})),
    Difference("`ETCDCTL_WRITE_OUT`", "^ETCDCTL_WRITE_OUT=json etcdutl snapshot", other_text),
    Difference("flag overrides", "^ETCDCTL_", exits(1, 0, "conflicting environment variable")),
    Difference(
        "the last `--endpoints`",
        "--endpoints.*--endpoints",
        rewritten({"^127.* is healthy.*\n": ""}),
    ),
    Difference("the last one counts", "--endpoints.*--peers", exits(0, 1, "127.0.0.1:1: conn")),
    Difference("password in `--user`", "root:secret --password", exits(2, 0)),
    Difference(
        "reads a new password once",
        "interactive",
        exits(128, 0, "passwords are diff", changes_state=True),
    ),
    Difference("surplus arguments", "(options|version) surplus", exits(0, 1, "extra argument")),
    Difference("surplus arguments", "etcdctl (put|get|del) .*surplus", exits(0, 128)),
    Difference("exit code 130", "etcdctl2.* watch|elect", interrupted),
    Difference("withdraws", "elect.* table", other_state(r', \["L2VsZWN0.*?\]')),
    Difference("except `--version`", "set .*--version", exits(0, 1, "No such option")),
    Difference("an empty `--with-value`", "with-value=$", exits(0, 4, "Compare failed")),
    Difference("`setdir` on a directory", r"setdir /(d|empty)$", exits(4, 0, "102")),
    Difference("directory in place of a file", "(set|update)dir /f", exits(0, 4, "102")),
]


def explain(line, theirs, ours):
    """Return the differences between two outcomes, or None if one of them is not documented."""
    found = []
    for difference in DIFFERENCES:
        if not theirs.agrees_with(ours) and re.search(difference.lines, str(line)):
            changed = difference.remove(theirs, ours)
            found += [difference] * (changed != (theirs, ours))
            theirs, ours = changed
    return found if theirs.agrees_with(ours) else None
