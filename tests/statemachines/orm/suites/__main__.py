"""Compare the outcomes of SQLAlchemy's and Django's tests on a group with those on ``sqlite3``.

The exit code is 1 if a test does worse than with ``sqlite3`` and ``exceptions.py`` does not explain
it, or if a test that it explains passes. Django's tests come from its source distribution.
"""

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
from collections import Counter
from importlib.metadata import version
from pathlib import Path
from xml.etree import ElementTree

from consensus.launcher.cluster import Cluster, Program
from tests.requirements import ROOT
from tests.statemachines.orm.suites.exceptions import EXCEPTIONS

PACKAGE = __package__
DOWNLOADS = ROOT / ".setup" / "django"
TIMEOUT_S = 3600

DJANGO_APPLICATIONS = ["transactions", "transaction_hooks", "queries", "schema", "migrations"]
SAMPLES = {
    "sqlalchemy": ["RowCountTest", "ReturningTest", "HasTableTest", "IsolationLevelTest"],
    "sqlalchemy-asyncio": ["RowCountTest", "AutocommitIsolationTest", "InsertBehaviorTest"],
    "django": ["transactions", "transaction_hooks"],
}


@contextlib.contextmanager
def member(machine, directory):
    """Serve a group of one member, and return its address."""
    with Cluster(Program.serve(machine), Path(tempfile.mkdtemp(dir=directory)), size=1) as cluster:
        yield cluster.endpoints[0]


def run(command, directory, log, **environment):
    """Failed tests are no error here: they are compared afterwards."""
    with log.open("w") as output:
        subprocess.run(
            [sys.executable, *command],
            cwd=directory,
            env={**os.environ, "PYTHONPATH": f"{directory}{os.pathsep}{ROOT}", **environment},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            timeout=TIMEOUT_S,
        )


def run_sqlalchemy(driver, tests, directory, log):
    (directory / "setup.cfg").write_text(
        f"[sqla_testing]\nrequirement_cls={PACKAGE}.sqlalchemy_setup:Requirements\n"
        "profile_file=profiles.txt\n[tool:pytest]\npython_classes=*Test\n"
    )
    (directory / "conftest.py").write_text(
        "from sqlalchemy.testing.plugin.pytestplugin import *\n"
        "start = pytest_sessionstart\n"
        "def pytest_sessionstart(session):\n"
        f"    import {PACKAGE}.sqlalchemy_setup\n"
        "    start(session)\n"
    )
    (directory / "test_suite.py").write_text("from sqlalchemy.testing.suite import *\n")
    with contextlib.ExitStack() as stack:
        url = "sqlite:///plain.db"
        if driver:
            machine = "statemachines.sqlite.sqlalchemy:SqlalchemyDatabase"
            url = f"sqlite+{driver}://{stack.enter_context(member(machine, directory))}"
        command = ["-m", "pytest", "-q", "--tb=short", "--junitxml=outcomes.xml", f"--dburi={url}"]
        command += ["-k", " or ".join(tests)]
        run(command, directory, log, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    outcomes = {}
    for case in ElementTree.parse(directory / "outcomes.xml").iter("testcase"):
        # The name of a class ends with the driver and the version of SQLite.
        group = re.sub(r"^test_suite\.|_sqlite\+.*", "", case.get("classname"))
        tags = {child.tag for child in case}
        outcomes[f"{group}.{case.get('name')}"] = (
            "failed" if tags & {"failure", "error"} else "skipped" if tags else "passed"
        )
    return outcomes


def django_tests():
    """Return the directory ``tests`` of the installed release of Django."""
    release = version("Django")
    directory = DOWNLOADS / release
    if not list(directory.glob("*/tests")):
        DOWNLOADS.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=DOWNLOADS) as temporary:
            pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest=."]
            pip += ["--no-binary=Django", f"Django=={release}"]
            subprocess.run(pip, cwd=temporary, check=True, timeout=TIMEOUT_S)
            with tarfile.open(*Path(temporary).iterdir()) as archive:
                archive.extraction_filter = getattr(tarfile, "data_filter", None)
                tests = [each for each in archive if re.match(r"[^/]+/tests/", each.name)]
                archive.extractall(Path(temporary, release), tests)
            Path(temporary, release).rename(directory)
    return next(directory.glob("*/tests"))


def run_django(replicated, tests, directory, log):
    with contextlib.ExitStack() as stack:
        databases = {}
        for alias in ("default", "other"):
            name, engine = f"{directory}/{alias}.db", "django.db.backends.sqlite3"
            if replicated:
                engine = "statemachines.sqlite.django"
                address = stack.enter_context(member(f"{engine}:DjangoDatabase", directory))
                name = f"raftyard://{address}"
            databases[alias] = {"ENGINE": engine, "NAME": name, "TEST": {"NAME": name}}
        (directory / "suite_settings.py").write_text(
            f"from test_sqlite import *\nDATABASES = {databases}\n"
            f"TEST_RUNNER = '{PACKAGE}.django_runner.Runner'\n"
        )
        command = [django_tests() / "runtests.py", "--settings=suite_settings", "--noinput"]
        command += ["--parallel=1", *(tests or DJANGO_APPLICATIONS)]
        run(command, directory, log, OUTCOMES="outcomes.json")
    return json.loads((directory / "outcomes.json").read_text())


def outcomes_of(suite, replicated, tests, logs):
    log = logs / f"{suite}-{'raftyard' if replicated else 'sqlite3'}.log"
    with tempfile.TemporaryDirectory(dir="/dev/shm" if Path("/dev/shm").is_dir() else None) as name:
        try:
            if suite == "django":
                return run_django(replicated, tests, Path(name), log)
            driver = "raftyard" if suite == "sqlalchemy" else "raftyard_async"
            return run_sqlalchemy(replicated and driver, tests, Path(name), log)
        except FileNotFoundError:
            sys.exit(f"{suite} did not run:\n{log.read_text()[-3000:]}")


def compare(plain, replicated, exceptions):
    """Return a line for each difference that ``exceptions`` does not describe."""
    explained = {test for tests in exceptions.values() for test in tests}
    problems = [] if "passed" in plain.values() else ["no test has passed with sqlite3"]
    for test in plain | replicated:
        expected, outcome = plain.get(test, "skipped"), replicated.get(test, "not run")
        differs = outcome != "passed" if expected == "passed" else outcome == "failed" != expected
        if outcome == "passed" and test in explained:
            problems.append(f"passed, but is listed as an exception: {test}")
        elif differs and test not in explained:
            problems.append(f"{outcome}: {test}")
    return problems


def main():
    parser = argparse.ArgumentParser(f"python -m {PACKAGE}", description=__doc__)
    parser.add_argument("suite", nargs="?", choices=SAMPLES, help="default: all")
    parser.add_argument("tests", nargs="*", help="Django's labels, or parts of SQLAlchemy's names")
    parser.add_argument("--sample", action="store_true", help="run only a few tests of each suite")
    parser.add_argument("--logs", type=Path, default=ROOT / ".setup" / "suites")
    options = parser.parse_args()
    options.logs.mkdir(parents=True, exist_ok=True)
    failed = False
    for suite in [options.suite] if options.suite else SAMPLES:
        tests = options.tests or (SAMPLES[suite] if options.sample else [])
        plain, replicated = (outcomes_of(suite, on, tests, options.logs) for on in (False, True))
        for name, outcomes in (("sqlite3", plain), ("Raftyard", replicated)):
            counts = sorted(Counter(outcomes.values()).items())
            print(f"{suite} on {name}:", ", ".join(f"{count} {kind}" for kind, count in counts))
        for problem in compare(plain, replicated, EXCEPTIONS):
            failed = True
            print(f"  {problem}")
        sys.stdout.flush()
    if failed:
        sys.exit(f"The output of the suites is in {options.logs}")


if __name__ == "__main__":
    main()
