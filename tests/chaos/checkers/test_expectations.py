"""Violations are expected only under faults that an engine does not claim to survive."""

from __future__ import annotations

from typing import cast

import pytest

from chaos.checkers.expectations import DECLARATIONS, flag_names, not_survived, split_expected
from chaos.checkers.verdict import Kind, Verdict, worst
from chaos.cluster.targets.etcd import EtcdTarget
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.nemesis.packages import PACKAGES
from consensus.engine import Capabilities, Fault


def test_loss_is_expected_only_under_unclaimed_faults(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    weak = Capabilities(survives=Fault.PARTITION | Fault.PAUSE)
    monkeypatch.setitem(cast("dict[str, Capabilities]", DECLARATIONS), "weak", weak)
    counts = {Kind.LOST_WRITE: 3, Kind.NOT_RECOVERED: 1}
    split = {
        name: split_expected("weak", PACKAGES[name].must_survive, counts)
        for name in ("kill", "partition", "slow-links")
    }
    assert split.pop("kill") == ({Kind.LOST_WRITE: 3}, {Kind.NOT_RECOVERED: 1})
    assert set(map(str, split.values())) == {str(({}, counts))}
    assert split_expected("weak", Fault.NONE, counts) == ({}, counts)


def test_every_engine_declares_what_it_survives() -> None:
    targets = [KvstoreTarget("native"), KvstoreTarget("pysyncobj"), EtcdTarget()]
    assert {target.engine for target in targets} == set(DECLARATIONS)
    assert all(DECLARATIONS[engine].notes for engine in ("native", "pysyncobj"))
    assert not DECLARATIONS["etcd"].notes, "they would be printed for every release of etcd"
    for engine, survives in (("native", True), ("pysyncobj", False), ("etcd", False)):
        assert ("disk corruption" not in flag_names(not_survived(engine))) is survives


def test_worst_verdict() -> None:
    assert worst([]) is Verdict.OK
    assert worst([Verdict.OK, Verdict.UNKNOWN]) is Verdict.UNKNOWN
    assert worst([Verdict.UNKNOWN, Verdict.INVALID]) is Verdict.INVALID
    assert worst([Verdict.INVALID, Verdict.VIOLATED, Verdict.OK]) is Verdict.VIOLATED
