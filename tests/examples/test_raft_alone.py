"""The guide "Use Raft alone" shows the files of ``examples/raft_alone``, and works as written."""

import contextlib
import re
import shutil

import pytest

from chaos.cluster.lossydisk import unavailable_reason
from tests.docs.manual import ROOT
from tests.examples.documented_names import undocumented
from tests.examples.reader import Reader, blocks
from tests.interop import unavailable

FILES = sorted((ROOT / "examples/raft_alone").glob("*.py"))


@pytest.fixture
def reader(tmp_path):
    for path in FILES:
        shutil.copy(path, tmp_path)
    with contextlib.closing(Reader(tmp_path)) as shell:
        yield shell


def test_the_listings_are_the_files_and_use_only_documented_names():
    guide = (ROOT / "docs/library/RAFT.md").read_text()
    listings = dict(re.findall(r"(?s)as `(\w+\.py)`:\n\n```python\n(.*?)```", guide))
    assert listings == {path.name: path.read_text() for path in FILES}
    assert [name for text in listings.values() for name in undocumented(text)] == []


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_the_programs_print_what_the_guide_shows(reader):
    twice, grown = blocks("RAFT", language="text")
    assert reader.follow("RAFT", "Run three members") == twice
    first_run = reader.follow("RAFT", "Change to the native engine")
    assert first_run.splitlines() == twice.splitlines()[:2]
    assert reader.follow("RAFT", "Add a member") == grown


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_the_store_passes_the_contract_test(reader):
    reader.run("export PYTEST_DISABLE_PLUGIN_AUTOLOAD=1")
    assert re.search(r"\n\d+ passed in", reader.follow("RAFT", "Run the contract test"))


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize("engine", ["pysyncobj", "native"])
def test_the_store_passes_under_faults(reader, engine):
    (block,) = blocks("RAFT", "Test under faults")
    (command,) = [line for line in block.replace("\\\n", "").splitlines() if engine in line]
    if "power-loss" in command and unavailable_reason():
        unavailable(unavailable_reason())
    small = "--seconds 4 --rate 40 --seed 1 --min-share 0 --available-within 0"
    assert "\nverdict ok\n" in reader.run(f"{command} {small}")
