"""Messages are short, name no file that an installed package lacks, and are read by no code."""

from __future__ import annotations

import ast
import itertools
import re
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from consensus.codec import ValueCodec
from consensus.deployment.switch import messages as switch
from consensus.deployment.switch.rules import SwitchProgress, SwitchState, Trial
from consensus.errors import CommandFailed, InvalidCommand, ReadFailed, Refused
from consensus.machines.outcomes.results import encoded_result, raise_error
from consensus.machines.signatures.encoding import Call
from consensus.node.layer import NO_HANDLER
from consensus.problems import Code
from consensus.runtime import reasons
from consensus.runtime.reasons import NOT_HANDLED, reason_of
from consensus.services.failures import messages
from statemachines import Map
from tests.message_limits import WORDS_MAX
from tests.upgrade.releases import RELEASE_0_7, released

ROOT = Path(__file__).resolve().parents[1]
NOT_INSTALLED = re.compile(
    r"\b[A-Z_]+\.md\b|(?<![\w/])(docs|examples|deploy|benchmarks)/|`make [a-z]"
)
NEEDS_CHECKOUT = ROOT / "chaos/mutants"
"""It runs the repository's tests, and writes pages of the manual."""

MESSAGE = re.compile(
    r"str\((error|exc\w*|problem)\)|error\.args\[0\]|(\w+\.)*(error|problem|cause|halted)"
    r"|(\w+\.)*(\w*reason|\w*remedy|advice)|HOW_TO_\w+"
    r"|(error|problem|status|change|\w+\.error)\.(text|message)"
)
"""The expressions whose values are messages."""
READING = re.compile(
    r"(starts|ends)with|r?(partition|split|find|index)|replace|remove(pre|suf)fix|translate"
    r"|[lr]?strip|search|(full)?match|subn?|findall"
)
DNS_NAME = re.compile(r"host|srv|target")
"""The expressions whose final dot ends no sentence."""
FIELDS_OF_CODE = {"remedy", "severity"}
MAY_READ = {
    "consensus/runtime/reasons.py": "the texts that engines and results pass on without a field",
    "consensus/backup/objects/": "obstore's texts",
    "consensus/calls/channels.py": "Python's texts",
    "consensus/machines/signatures/arguments.py": "the texts of a user's class",
    "consensus/runtime/security/": "OpenSSL's texts",
    "consensus/transport/tls.py": "OpenSSL's texts",
    "statemachines/sqlite/": "SQLite's texts",
    "kvstore/client/": "the texts of gRPC, and those of etcd's protocol",
    "chaos/calibrate/": "the texts of other systems",
}
ALLOWED_READINGS = {
    "_DISK_ERROR.search(error.message)": "the texts of SQLite and of the system",
    "damage.rstrip('.')": "the quoted texts of LMDB and of the system",
    "msg.rstrip('.')": "the quoted text of uvicorn",
    "remedy_of(code).removesuffix('.')": "``advised`` ends each text without a full stop",
    "text.replace(str(error), f'an error at {frame.f_code.co_filename}:{line}')": (
        "removes a quoted message of the program from a text that a command may have stored"
    ),
}


def texts(source: str) -> Iterator[str]:
    """Yield the strings that a user may see. A field of an f-string counts as one word."""
    module = ast.parse(source)
    if "=__doc__" in source:
        yield ast.get_docstring(module) or ""
    pending: list[ast.AST] = [module]
    while pending:
        match node := pending.pop():
            case ast.Expr(value=ast.Constant()):
                continue
            case ast.JoinedStr(values=parts):
                yield "".join(
                    str(it.value) if isinstance(it, ast.Constant) else "X" for it in parts
                )
                continue
            case ast.Constant(value=str(text)):
                yield text
            case ast.FunctionDef(decorator_list=decorators):
                if any(re.match(r"\w+\.(command|group)\(", ast.unparse(it)) for it in decorators):
                    yield ast.get_docstring(node) or ""
        pending.extend(ast.iter_child_nodes(node))


def violations(source: str) -> list[str]:
    """Return the texts that break a rule. Those with several lines, such as help, may be long."""
    return [
        text
        for text in texts(source)
        if NOT_INSTALLED.search(text) or ("\n" not in text and len(text.split()) > WORDS_MAX)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("package", ["consensus", "statemachines", "kvstore", "chaos"])
def test_messages_are_short_and_name_only_installed_files(package: str) -> None:
    paths = [it for it in (ROOT / package).rglob("*.py") if not it.is_relative_to(NEEDS_CHECKOUT)]
    assert [(path, text) for path in paths for text in violations(path.read_text())] == []


def composed_for_failures() -> Iterator[str]:
    for indexes, label in itertools.product([range(7, 8), range(7, 9)], ["", "v1"]):
        yield f"{messages.halted(indexes)}. {messages.halt_remedy(indexes, label)}"
        automatic = messages.halt_remedy(indexes, label, is_automatic=True)
        yield f"{messages.halted(indexes)}. {automatic}"
        yield messages.not_stopped_at(6, indexes)
    for obstacle in "", "X":
        yield messages.needs_state(7, "X", obstacle)
        yield messages.has_applied_skipped(8, 7, obstacle)
        yield messages.learner_skipping(7, obstacle)
        yield messages.skipping(7, obstacle)
    for silent, unsure in ([], []), (["b"], []), (["removed"], []), ([], ["b"]):
        ballot = SimpleNamespace(silent=silent, unsure=unsure)
        yield messages.undecided(7, "X", ballot, ["a", "b"], "")
    yield messages.awaits_repair("X", [Path("kept")])
    yield messages.paused_on_request(7)


def test_a_rebuild_with_a_leader_advises_only_to_wait() -> None:
    assert messages.awaits_repair("X", [], "b").remedy.startswith("Wait")
    assert "--force-new-cluster" not in messages.awaits_repair("X", [], "b")
    assert "and wait" in messages.awaits_repair("X", []).remedy


def composed_for_switches() -> Iterator[str]:
    labels = "", "v1", "v2"
    for label, next_label, own, is_set in itertools.product(labels, labels, labels, [False, True]):
        for is_migrating, trial, leads in itertools.product([False, True], Trial, [False, True]):
            state = SwitchState(label, None if next_label == label else next_label, is_migrating)
            progress = SwitchProgress(own, state, is_set, trial=trial, backup_path="X" * is_set)
            members = {"a": progress, "b": SwitchProgress(next_label, state)}
            for answering in "a", "ab":
                view = switch.Standpoint("a", "ab", answering, leads=leads, lacks_finish=leads)
                yield switch.problem(members, view) or ""
            yield switch.trial_failed(switch.lacks_resources("X"), members, "ab")
            yield switch.migration_failed("X", members, "ab", on_all_voters=False)
            yield switch.has_migrated(members, "ab")
            yield switch.has_label(state)
    yield switch.migration_failed_here("X", ["b"], ["c"])
    yield switch.stalled("a", "", ["b"], ["c"])


def test_composed_messages_are_short() -> None:
    remedies = [code.remedy for code in Code]
    composed = {*composed_for_failures(), *composed_for_switches(), *remedies}
    assert [text for text in composed if len(text.split()) > WORDS_MAX] == []


@pytest.mark.slow
def test_causes_are_short_enough_for_their_remedies() -> None:
    paths = [*ROOT.glob("consensus/**/*.py"), *ROOT.glob("statemachines/**/*.py")]
    sources = [source for path in paths if "advised(" in (source := path.read_text())]
    composed = []
    for node in itertools.chain(*(ast.walk(ast.parse(source)) for source in sources)):
        match node:
            case ast.Call(ast.Name("advised"), [ast.Attribute(attr=name), cause, *_], keywords):
                parts = [cause, *(keyword.value for keyword in keywords)]
                words = [text for part in parts for text in texts(f"_ = {ast.unparse(part)}")]
                composed.append(" ".join(words if keywords else [*words, Code[name].remedy]))
    assert len(composed) > 20
    assert [text for text in composed if len(text.split()) > WORDS_MAX] == []


def is_message(node: ast.AST, aliases: set[str]) -> bool:
    """Return whether an expression is a message, or is made from one by methods and operators."""
    match node:
        case ast.Name(name) if name in aliases:
            return True
        case ast.Name() | ast.Attribute() | ast.Subscript() | ast.Call(ast.Name("str")):
            return bool(MESSAGE.fullmatch(ast.unparse(node)))
        case ast.Call(ast.Attribute(part, "lower" | "casefold" | "strip")):
            return is_message(part, aliases)
        case ast.Call(ast.Name("remedy_of" | "cause_of")):
            return True
        case ast.FormattedValue(part):
            return is_message(part, aliases)
        case ast.JoinedStr(parts) | ast.Tuple(parts) | ast.BoolOp(_, parts):
            return any(is_message(part, aliases) for part in parts)
        case ast.BinOp(left, ast.Add(), right):
            return is_message(left, aliases) or is_message(right, aliases)
    return False


def is_reading(node: ast.AST, aliases: set[str]) -> bool:
    match node:
        case ast.Call(ast.Attribute(_, "strip" | "lstrip" | "rstrip"), []):
            return False
        case ast.Call(ast.Attribute(value, method), arguments) if READING.fullmatch(method):
            literals = [getattr(each, "value", None) for each in arguments]
            cuts_stop = method in ("rstrip", "removesuffix") and "." in literals
            cuts_stop = cuts_stop and not DNS_NAME.search(ast.unparse(value))
            has_message = any(is_message(each, aliases) for each in (value, *arguments))
            return has_message or cuts_stop or ". " in literals
        case ast.Compare(_, [ast.In() | ast.NotIn()], [value]):
            return not isinstance(value, ast.Tuple) and is_message(value, aliases)
        case ast.Subscript(value, ast.Slice(lower, upper)):
            only_limits = lower is None and re.fullmatch(
                r"\d+|\w+_MAX", ast.unparse(upper or value)
            )
            return not only_limits and is_message(value, aliases)
    return False


def readings(source: str) -> list[str]:
    """Return the expressions that search, split or edit a message, or another text with one."""
    nodes = list(ast.walk(ast.parse(source)))
    found = {node for node in nodes if is_reading(node, set())}
    functions = [it for it in nodes if isinstance(it, ast.FunctionDef | ast.AsyncFunctionDef)]
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(name)], value) | ast.NamedExpr(ast.Name(name), value) if (
                is_message(value, set())
            ):
                around = [it for it in functions if it.lineno <= node.lineno <= it.end_lineno]
                inside = itertools.chain(*map(ast.walk, around))
                found |= {each for each in inside if is_reading(each, {name})}
    return sorted(map(ast.unparse, found))


def assignments(source: str) -> list[str]:
    """Return the places that assign or delete a field of a ``Code``, under any variable's name."""
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(owner, name, ast.Store() | ast.Del()):
                pass
            case ast.Call(ast.Name("setattr") | ast.Attribute(_, "__setattr__"), [owner, field, _]):
                name = getattr(field, "value", "")
            case _:
                continue
        variable = ast.unparse(owner)
        is_field = name in FIELDS_OF_CODE and variable != "self"
        if is_field or re.fullmatch(r"Code\b.*|(\w+\.)*code", variable):
            found.append(ast.unparse(node))
    return found


@pytest.mark.slow
@pytest.mark.parametrize("package", ["consensus", "statemachines", "kvstore", "chaos"])
def test_no_code_reads_a_message(package: str) -> None:
    """Give the error a field or a class instead. ``MAY_READ`` is for texts of other programs."""
    names = [path.relative_to(ROOT).as_posix() for path in (ROOT / package).rglob("*.py")]
    checked = [name for name in names if not name.startswith(tuple(MAY_READ))]
    found = [(at, each) for at in checked for each in readings((ROOT / at).read_text())]
    assert [(at, each) for at, each in found if each not in ALLOWED_READINGS] == []


@pytest.mark.slow
def test_only_the_catalogue_assigns_to_a_code() -> None:
    """A process that needs other remedies calls ``use_remedies``."""
    packages = "consensus", "statemachines", "kvstore", "chaos"
    sources = {it: it.read_text() for name in packages for it in (ROOT / name).rglob("*.py")}
    for name in "codes.py", "__init__.py":  # they define ``Code`` and ``Problem``
        del sources[ROOT / "consensus/problems" / name]
    users = {path: source for path, source in sources.items() if "consensus.problems" in source}
    assert len(users) > 20
    assert [(path, each) for path, source in users.items() for each in assignments(source)] == []


@pytest.mark.parametrize(
    "source",
    [
        "for each in Code: each.remedy = ''",
        "Code.OTHER.severity, other = Severity.WARNING, 1",
        "problem.code.remedy += ' Then wait.'",
        "Code.OTHER.page = 'other'",
        "setattr(each, 'remedy', '')",
    ],
)
def test_an_assignment_is_found(source: str) -> None:
    assert assignments(source)


@pytest.mark.slow
def test_the_edits_of_release_0_7_are_found() -> None:
    tree = released(RELEASE_0_7).tree / "consensus"
    console = (tree / "console/problems.py").read_text()
    assert readings((tree / "group/checks/problems.py").read_text()) == [
        "text.removesuffix(f'. {change.remedy}')"
    ]
    assert readings(console) == [
        "code.remedy.replace(f' {HOW_TO_DEPLOY}', '')",
        "problem.cause.translate(_WITHOUT_DIGITS)",
    ]
    assert assignments(console) == ["code.remedy"]


@pytest.mark.parametrize(
    "source",
    [
        '"Add --convert" in str(error)',
        'error.endswith(("Timeout", "in time"))',
        'text.partition(". ")[0]',
        "state.halt_reason.partition(ADVICE)",
        'problem.text.replace(advice, "")',
        're.search("secret", str(error))',
        'line.removesuffix(f". {change.remedy}")',
        'line.rstrip(".")',
        'problem.text.lower().split(":")',
        "problem.remedy[:-1]",
        'def shorten(problem):\n    words = problem.cause\n    return words.replace("a", "b")',
    ],
)
def test_a_reading_is_found(source: str) -> None:
    assert readings(source)


def test_the_reason_is_in_the_text() -> None:
    assert reason_of(InvalidCommand("other words")) == ""
    assert reason_of(ReadFailed(NO_HANDLER)) == NOT_HANDLED


def test_the_reasons_of_results_are_recognized() -> None:
    def reason(method: str, **arguments: object) -> str:
        with pytest.raises(InvalidCommand) as raised:
            Map._raftyard_methods.resolve(Call(method, arguments), "query")
        return reasons.reason_of(Refused(str(raised.value)), method)

    assert reason("missing") == reason("put", key="a", value=1) == reasons.UNKNOWN_METHOD
    assert reason("get", other=1) == reasons.INVALID_ARGUMENTS
    assert reasons.reason_of(Refused("Order.total: it is negative"), "get") == ""
    with pytest.raises(CommandFailed) as failed:
        raise_error(encoded_result(threading.Lock(), ValueCodec()))
    assert reasons.reason_of(failed.value) == reasons.UNSUPPORTED_RESULT


@pytest.mark.parametrize(
    "source",
    [
        'raise ValueError("see TABLES.md")',
        'log.warning(f"{name} ' + "word " * WORDS_MAX + '")',
        '@click.command()\ndef run():\n    """See examples/counter.py."""',
    ],
    ids=["page", "length", "help"],
)
def test_a_violation_is_found(source: str) -> None:
    assert violations(source)
