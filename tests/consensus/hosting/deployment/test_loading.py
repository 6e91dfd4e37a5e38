"""The advice for a module that cannot be imported."""

import sys

import pytest

from consensus.errors import ConfigError
from consensus.hosting.deployment.loading import load_machine

SEE_WHERE = "Run `python -c 'import broken_shop'` to see where"


@pytest.mark.parametrize(
    ("name", "source", "advice"),
    [
        ("broken_shop", "import consensus.no_such_module", SEE_WHERE),
        ("broken_shop", "from consensus import NoSuchName", SEE_WHERE),
        ("broken_shop", "import broken", "Install broken there"),
        ("borken_shop", "", "Check the spelling"),
        ("borken_shop.machines", "", "Check the spelling"),
        ("consensus.no_such_module", "", "Check the spelling"),
    ],
)
def test_only_a_missing_module_is_blamed_on_its_name(tmp_path, monkeypatch, name, source, advice):
    (tmp_path / "broken_shop.py").write_text(source, encoding="utf-8")
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    with pytest.raises(ConfigError, match=advice):
        load_machine(f"{name}:Shop", tmp_path)
