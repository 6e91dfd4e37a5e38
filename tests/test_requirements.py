"""The declared dependencies match the imports, the pinned versions and each other."""

import re
import sys
import tomllib
from importlib.metadata import packages_distributions

from packaging.utils import canonicalize_name

from tests.requirements import ROOT, by_name, declared, pinned

PACKAGES = ("consensus", "statemachines", "kvstore", "chaos")
IMPORT = re.compile(r"^(?:import (\w+)[\w.]*(?: as \w+)?$|from (\w+)[\w.]* import )", re.MULTILINE)
PRIVATE_IMPORT = re.compile(r"^ *(?:import|from) (\w+)[\w.]*\._[a-z]", re.MULTILINE)


def sources():
    return (file.read_text() for name in PACKAGES for file in (ROOT / name).rglob("*.py"))


def test_packages_that_modules_import_at_their_start_are_declared():
    imported = {"".join(found) for text in sources() for found in IMPORT.findall(text)}
    providers, allowed = packages_distributions(), {*declared(), "pytest"}
    assert "requests" in imported
    assert not {
        name
        for name in imported - {*PACKAGES, *sys.stdlib_module_names}
        if allowed.isdisjoint(map(canonicalize_name, providers.get(name, ())))
    }


def test_packages_whose_private_modules_are_imported_have_an_upper_bound():
    imported = {name for text in sources() for name in PRIVATE_IMPORT.findall(text)}
    providers, requirements = packages_distributions(), declared()
    assert "grpc" in imported
    for name in imported - {*PACKAGES, *sys.stdlib_module_names}:
        bounds = requirements[canonicalize_name(providers[name][0])].specifier
        assert any(bound.operator in ("<", "==") for bound in bounds), name


def test_every_dependency_is_pinned_within_its_bounds():
    pins = pinned()
    for name, requirement in declared(without=()).items():
        (pin,) = pins[name].specifier
        assert pin.version in requirement.specifier, name


def test_both_distributions_have_the_same_bounds():
    project = tomllib.loads((ROOT / "library" / "pyproject.toml").read_text())["project"]
    full = declared(without=())
    for lines in (project["dependencies"], *project["optional-dependencies"].values()):
        library = by_name(lines)
        assert library == {name: full[name] for name in library}


def test_the_extra_all_has_everything_that_the_library_can_use():
    project = tomllib.loads((ROOT / "library" / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    everything = set(extras.pop("all"))
    assert everything == {line for lines in extras.values() for line in lines}

    tools = ("dev", "docs", "test")
    full = declared(without=(*tools, *extras, "jwt"))
    assert full == declared(without=(*tools, "all"))
    assert full.keys() >= by_name(everything).keys()


def test_users_can_have_the_newest_pytest():
    assert [bound.operator for bound in declared()["pytest"].specifier] == [">="]


def test_both_distributions_have_the_same_license():
    assert (ROOT / "library/LICENSE").read_text() == (ROOT / "LICENSE").read_text()
