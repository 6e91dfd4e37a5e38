"""A sample of the generated command lines, and tests of the comparison itself."""

import subprocess
import sys
from pathlib import Path

import pytest

from chaos.cluster.namespaces import unavailable_reason
from tests.differential.commands.documented import DIFFERENCES, explain
from tests.differential.commands.generator import Line
from tests.differential.commands.outcomes import Outcome, normalized
from tests.differential.commands.samples import MISSING
from tests.differential.commands.tools import TOOLS, V3, program_of
from tests.interop import unavailable

ROOT = Path(__file__).resolve().parents[3]
CORRECTED = (
    r"member \w+ .*json --hex|(list|abc) -w fields --hex|^etcdutl --data-dir|ttl=-1|txn$|9{20}"
    r"|^ETCDCTL_(ENDPOINT|PEERS|\w+_FILE|USERNAME|CLUSTER)=|rm /. (-r|--dir) --with|setdir /d"
    r"|endpoint status -w \w+$| -prefix|echo -ttl|put /a b"
)


@pytest.mark.slow
@pytest.mark.interop
@pytest.mark.timeout(660)
@pytest.mark.parametrize(
    "lines", ["--every=17", f"--match={CORRECTED}"], ids=["sample", "corrected"]
)
def test_kvctl_differs_only_as_documented(lines):
    if reason := unavailable_reason():
        unavailable(f"no network namespaces: {reason}")
    for tool in TOOLS:
        program_of(tool)
    command = [sys.executable, "-m", __package__, lines]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_difference_is_in_the_manual():
    page = (ROOT / "docs/kvstore/COMPATIBILITY.md").read_text(encoding="utf-8")
    commands = [f"`{name}`" for names in MISSING.values() for name in names]
    expected = [*commands, *(difference.words for difference in DIFFERENCES)]
    assert [words for words in expected if words not in page] == []


@pytest.mark.parametrize("change", [{"status": 1}, {"output": "Failed\n"}, {"state": "[]"}])
def test_a_documented_difference_hides_no_other(change):
    line = Line(V3, "defrag", ("defrag",))
    theirs = Outcome(0, "Finished. took TIME\n", "[1]", "")
    ours = theirs._replace(output="Finished\n")
    assert [each.words for each in explain(line, theirs, ours)] == ["no duration"]
    assert explain(line, theirs, ours._replace(**change)) is None


def test_a_documented_exit_code_hides_no_write():
    line = Line(V3, "del", ("del", "/a", "surplus"))
    deleted, rejected = Outcome(0, "1", "[]", ""), Outcome(128, "", "[1]", "")
    assert explain(line, deleted, rejected)
    assert explain(line, deleted, rejected._replace(has_written=True)) is None
    line = Line(V3, "get", ("get", "--count-only"))
    rejected = rejected._replace(errors="count-only is only for")
    assert explain(line, rejected, deleted._replace(state="[1]"))
    assert explain(line, rejected, deleted) is None


def test_normalization_keeps_revisions_and_the_base_of_ids():
    member = 0x8E9E05C52164694D
    initial = {"r1": 5, "member": f"{member:x}"}
    outputs = str(member), f"{member:x}", '"revision":7', '"revision":8'
    line = Line(V3, "get", ("get",))
    assert len({normalized(line, Outcome(0, text, "", ""), initial) for text in outputs}) == 4
