import json
import subprocess

import pytest

from consensus.runtime.releases import release_name
from tests.upgrade.replays.__main__ import ARCHIVE


@pytest.fixture(scope="session")
def sample(tmp_path_factory):
    """Return a function that gives a release's crashed directory, and what its callers saw."""
    home = tmp_path_factory.mktemp("crashed")
    subprocess.run(["tar", "xf", ARCHIVE, "--no-same-owner"], cwd=home, check=True)

    def of_release(release):
        directory = home / release_name(release)
        return directory, json.loads(directory.with_name(f"{directory.name}.json").read_text())

    return of_release
