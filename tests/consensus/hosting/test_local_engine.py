"""The local engine stores nothing, so it takes no directory."""

import pytest

from consensus import ConfigError, Replica
from tests.consensus.hosting.hosts import raftyard


def test_a_directory_is_rejected(tmp_path):
    with pytest.raises(ConfigError, match="stores nothing: remove directory="):
        Replica("127.0.0.1:1", directory=tmp_path, engine="local")
    served = raftyard("serve", "statemachines:Counter", "--engine=local", f"--data-dir={tmp_path}")
    assert served.returncode == 1 and "stores nothing: remove --data-dir" in served.stderr
