"""Finds the packages: above this directory in a checkout, and inside it in a source archive.

Symbolic links would be simpler, but Git for Windows turns them into text files.
"""

from pathlib import Path

from setuptools import find_packages, setup
from setuptools.command.sdist import sdist

ROOT = "" if Path("PKG-INFO").exists() else "../"
PACKAGES = find_packages(ROOT or ".", include=["consensus*", "statemachines*"])
PLUGIN = "_raftyard_consensus_plugin"


class SourceArchive(sdist):
    """Puts the files from above this directory into the archive."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        above = {name for name in files if Path(name).is_relative_to("..")}
        super().make_release_tree(base_dir, [name for name in files if name not in above])
        for name in above:
            target = base_dir / Path(name).relative_to("..")
            target.parent.mkdir(parents=True, exist_ok=True)
            self.copy_file(name, str(target))


setup(
    packages=[*PACKAGES, PLUGIN],
    package_dir={
        "consensus": f"{ROOT}consensus",
        "statemachines": f"{ROOT}statemachines",
        PLUGIN: f"{ROOT}consensus/pytest_plugin",
    },
    cmdclass={"sdist": SourceArchive},
)
