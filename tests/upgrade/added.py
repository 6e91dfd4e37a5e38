"""``python -m tests.upgrade.added`` dates the public names that the previous release lacks."""

import importlib
import json

from consensus import __version__
from consensus.runtime.releases import parse_release
from docs.tools.added import FILE, RELEASES, release_of
from docs.tools.public import MODULES
from tests.upgrade.releases import previous_release
from tests.upgrade.surface import public_names, surface_of

PRESENT = __version__.rpartition(".")[0]


def new_names(former, modules):
    """Return the names of these modules that are not ``former``, each class before its members."""
    modules = map(importlib.import_module, modules)
    names = [f"{each.__name__}:{path}" for each in modules for path, _ in public_names(each)]
    return [name for name in names if name not in former]


def by_release(releases):
    """Return the sorted names of each release, oldest release first."""
    listed = {release: [] for release in sorted(set(releases.values()), key=parse_release)}
    for name, release in sorted(releases.items()):
        listed[release].append(name)
    return listed


def main():
    for name in [name for name, release in RELEASES.items() if release == PRESENT]:
        del RELEASES[name]
    for name in new_names(surface_of(previous_release().tree, MODULES)["names"], MODULES):
        if release_of(name) != PRESENT:
            RELEASES[name] = PRESENT
    FILE.write_text(json.dumps(by_release(RELEASES), indent=1) + "\n")


if __name__ == "__main__":
    main()
