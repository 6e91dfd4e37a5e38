"""``source_label`` is a frozen format. The labels in this file must never change."""

import py_compile
import runpy
import shutil
import sys

import pytest

from consensus import ConfigError, MethodMachine, Replica, source_label
from consensus.launcher.ports import free_ports
from consensus.machines.source.sources import ignored_files, require_sources, source_files

FILES = {
    "outer/__init__.py": "raise SystemExit\n",
    "outer/web.py": "PORT = 80\n",
    "outer/domain/__init__.py": "",
    "outer/domain/prices.py": "raise SystemExit\n",
    "outer/domain/sql/caf\u00e9.sql": "SELECT 1;\n",
}
# These were computed with printf and sha256sum.
DOMAIN = "0efe22d406bb"
VECTORS = [
    (["outer.domain"], "", DOMAIN),
    (["outer.domain", "outer.domain"], "", DOMAIN),
    (["outer.domain"], "pydantic 2", "d29d20d07712"),
    (["outer.web"], "", "57c80666f7c2"),
    (["outer.web", "outer.domain"], "", "458e67bfb701"),
    (["outer.domain", "outer.web"], "", "458e67bfb701"),
]


@pytest.fixture
def domain(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    return tmp_path / "outer/domain"


@pytest.mark.parametrize(("modules", "extra", "label"), VECTORS)
def test_vectors(domain, modules, extra, label):
    assert source_label(*modules, extra=extra) == label
    assert "outer" not in sys.modules


def test_the_system_and_other_files_do_not_count(domain):
    (domain / "prices.py").write_bytes(b"\xef\xbb\xbfraise SystemExit\r\n")
    (domain / "sql/caf\u00e9.sql").rename(domain / "sql/cafe\u0301.sql")
    (domain / "loop").symlink_to(domain)
    for name in "._prices.py", ".cache/a.py", "__pycache__/a.pyc", "notes.txt", "../web.py":
        (domain / name).parent.mkdir(exist_ok=True)
        (domain / name).write_text("changed")
    assert source_label("outer.domain") == DOMAIN


def test_a_suffix_in_capitals_is_only_noted(domain):
    (domain / "sql/002.SQL").write_text("SELECT 2;")
    assert source_label("outer.domain") == DOMAIN
    assert ignored_files(DOMAIN) == ["domain/sql/002.SQL"]
    assert len(source_files(DOMAIN)) == 3


def test_a_zip_archive_has_the_same_label(domain, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(shutil.make_archive(tmp_path / "app", "zip", tmp_path, "outer"))
    shutil.rmtree(domain.parent)
    for modules, extra, label in VECTORS:
        assert source_label(*modules, extra=extra) == label


def test_a_namespace_package_has_a_label(domain):
    files = source_files(source_label("outer.domain.sql"))
    assert [file.name for file in files] == ["sql/caf\u00e9.sql"]


def test_a_script_has_the_label_of_its_module(domain):
    script = domain / "script.py"
    script.write_text("import consensus\nlabel = consensus.source_label(__name__)")
    label = runpy.run_path(str(script), run_name="__main__")["label"]
    assert label == source_label("outer.domain.script")


@pytest.mark.parametrize("module", ["outer.domain", "outer.domain.prices", "outer.x", ".a", ""])
def test_missing_source_is_noted(domain, module):
    py_compile.compile(domain / "prices.py", domain / "prices.pyc")
    (domain / "prices.py").unlink()
    label = source_label("outer.web", module)
    with pytest.raises(ConfigError, match=f"cannot read the source of '{module}'"):
        require_sources(label)


def test_a_member_needs_the_source(tmp_path):
    class Shop(MethodMachine, label=f"shop-{source_label('mistyped')}"):
        pass

    replica = Replica("a", {"a": f"127.0.0.1:{free_ports(1)[0]}"}, directory=tmp_path)
    replica.replicate(Shop())
    with pytest.raises(ConfigError, match="no such module"):
        replica.start()
