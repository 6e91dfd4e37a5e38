"""The manual's pipe for a compressed backup."""

import re
import stat
import subprocess

from tests.docs.manual import ROOT


def test_only_its_owner_can_read_the_file(tmp_path):
    (line,) = re.findall(r".*backup save - \|.*", (ROOT / "docs/library/BACKUP.md").read_text())
    # The shell creates the file, so the program before the pipe does not matter.
    script = line.replace("raftyard", "echo")
    subprocess.run(["sh", "-c", script], cwd=tmp_path, umask=0o022, check=True)
    (saved,) = tmp_path.iterdir()
    assert stat.S_IMODE(saved.stat().st_mode) == 0o600
