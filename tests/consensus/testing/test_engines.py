"""The contract of engines, for every engine."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.testing import EngineContract, EngineGroup, MembershipContract
from tests.consensus.testing.groups import LocalGroup, LoopbackGroup, NativeGroup

pytestmark = pytest.mark.slow


class TestLocalEngine(EngineContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return LocalGroup()


class TestPySyncObjEngine(EngineContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return LoopbackGroup(PySyncObjEngine, directory)


class TestPySyncObjEngineThatCompactsAllTheTime(EngineContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return LoopbackGroup(PySyncObjEngine, directory, snapshot_entries=2)


class TestNativeEngine(MembershipContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return NativeGroup(directory)


class TestNativeEngineThatCompactsAllTheTime(MembershipContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return NativeGroup(directory, snapshot_entries=2)
