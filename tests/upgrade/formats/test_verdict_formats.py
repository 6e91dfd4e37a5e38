"""The digests of SQL scripts in a description, and the computed labels in ``programs.json``."""

import json
import shutil
from pathlib import Path

from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.services.descriptions.programs import describe_program
from consensus.storage.program_record import ProgramRecord
from tests.consensus.hosting.deployment.mails import mails

STORED = Path(__file__).parents[1] / "stored"


def test_scripts_keep_their_digests():
    digests = json.loads((STORED / "script-digests-1.json").read_text())
    (description,) = describe_program(SingleRouter(adapter_of(mails(*digests)()))).values()
    assert description["scripts"] == list(digests.values())


def test_computed_labels_are_optional(tmp_path):
    for sample, labels in ("programs-1", ()), ("programs-computed-labels-1", ("v1",)):
        shutil.copyfile(STORED / f"{sample}.json", tmp_path / "programs.json")
        record = ProgramRecord.read(tmp_path)
        assert (len(record.periods), record.computed_labels) == (2, labels)


def test_the_record_keeps_auto_switch_and_the_names_of_releases(tmp_path):
    shutil.copyfile(STORED / "programs-releases-1.json", tmp_path / "programs.json")
    ProgramRecord.read(tmp_path).write(tmp_path)
    record = ProgramRecord.read(tmp_path)
    assert (record.had_auto_switch, record.release_names) == (True, {"v1": "shop 1.4"})
