"""Tracing libraries replace ``sqlite3.connect``, which must not affect internal connections."""

from tests.docs.manual import ROOT


def test_no_module_calls_the_replaceable_function():
    files = [*ROOT.glob("consensus/**/*.py"), *ROOT.glob("statemachines/**/*.py")]
    assert files and not [path for path in files if b"sqlite3.connect(" in path.read_bytes()]
