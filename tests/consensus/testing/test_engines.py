"""The contract of engines, for every engine."""

from __future__ import annotations

from pathlib import Path

import pytest

from consensus.runtime.system import IS_WINDOWS
from consensus.testing import EngineContract, EngineGroup, MembershipContract
from tests.consensus.testing.groups import LocalGroup, LoopbackGroup, NativeGroup

if not IS_WINDOWS:
    from consensus.engines.pysyncobj import PySyncObjEngine

pytestmark = pytest.mark.slow
needs_pysyncobj = pytest.mark.skipif(IS_WINDOWS, reason="needs Linux or macOS")


class TestLocalEngine(EngineContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return LocalGroup()


@needs_pysyncobj
class TestPySyncObjEngine(EngineContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return LoopbackGroup(PySyncObjEngine, directory)


@needs_pysyncobj
class TestPySyncObjEngineThatCompactsAllTheTime(EngineContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return LoopbackGroup(PySyncObjEngine, directory, snapshot_entries=2)


class TestNativeEngine(MembershipContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return NativeGroup(directory)


class TestNativeEngineThatCompactsAllTheTime(MembershipContract):
    def make_group(self, directory: Path) -> EngineGroup:
        return NativeGroup(directory, snapshot_entries=2)
