"""The flags that real releases of etcd list in their help."""

from __future__ import annotations

import re
import subprocess

import pytest

from kvstore.flags.definitions import FLAGS
from kvstore.server.config import load_config
from tests.interop import FURTHER_ETCD_RELEASES, require_etcd

MISSPELLED = {"experimental-snapshot-catch-up-entries"}
"""Only in the help of etcd 3.6.1, which refuses it."""


@pytest.mark.slow
@pytest.mark.interop
@pytest.mark.parametrize("release", ["3.4", "3.7", *FURTHER_ETCD_RELEASES])
def test_every_flag_is_accepted_with_its_default(release: str) -> None:
    command = [require_etcd("etcd", release), "--help"]
    text = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True, timeout=60)
    text = text.replace("math.MaxUint32", str(2**32 - 1))
    defaults = dict(re.findall(r"^\s+--([\w-]+)(?: '([^']*)')?", text, re.MULTILINE))
    names = defaults.keys() - MISSPELLED
    assert len(names) > 70 and not names - FLAGS.keys()
    config = load_config([f"--{name}={defaults[name]}" for name in names if defaults[name]], {})
    assert config.name == "default"
