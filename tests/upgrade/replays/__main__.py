"""``python -m tests.upgrade.replays`` writes the samples with the releases from the history.

Run it after adding a probe or a release. For 0.8, ``crashed.tar.xz`` has the data directory
``0.8``, and ``0.8.json`` with what the callers of that release saw.
"""

import shutil
import tarfile
import tempfile
from pathlib import Path

from consensus.runtime.releases import RELEASES, release_name
from tests.upgrade.outputs import output_of
from tests.upgrade.releases import ALL_COMMITS, RELEASE_0_3, extract

ARCHIVE = Path(__file__).with_name("crashed.tar.xz")
COMMITS = dict(zip(RELEASES, ALL_COMMITS[ALL_COMMITS.index(RELEASE_0_3) :], strict=False))
"""The published releases since 0.3. No earlier one has a log that activates a release."""


def main():
    with tempfile.TemporaryDirectory() as home:
        for release, commit in COMMITS.items():
            directory = Path(home, release_name(release))
            seen = output_of(extract(commit), "-m", "tests.upgrade.replays.crash", directory)
            Path(f"{directory}.json").write_text(seen)
            # Without its files, the database must replay the log like the other machines.
            shutil.rmtree(directory / "machines")
            (directory / "checkpoint").unlink(missing_ok=True)
        with tarfile.open(ARCHIVE, "w:xz") as archive:
            for path in sorted(Path(home).iterdir()):
                archive.add(path, path.name)


if __name__ == "__main__":
    main()
