"""The distributions work when they are installed in each way outside the checkout.

``RAFTYARD_TEST_PYTHONS`` lists the interpreters to test, separated as in ``PATH``.
"""

import functools
import os
import re
import subprocess
import sys
from importlib.metadata import distributions
from pathlib import Path

import httpx
import pytest

from consensus.launcher.processes import spawn, stop_all
from tests.clusters import Cluster, Program, healthy
from tests.consensus.console.programs import Console
from tests.examples import test_readme
from tests.examples.readme import ROOT, programs, save_programs
from tests.interop import free_ports

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.xdist_group("distributions")]
pytestmark += [pytest.mark.new_interpreter]

PYTHONS = os.environ.get("RAFTYARD_TEST_PYTHONS", sys.executable).split(os.pathsep)
OPENTELEMETRY = "opentelemetry-exporter-otlp-proto-grpc==1.46.2"
"""A widespread package that also needs protobuf and grpcio."""


def run(*command, cwd, code=0):
    done = subprocess.run(command, cwd=cwd, input="", capture_output=True, text=True)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def install(python, source, directory, *arguments):
    """Return the directory with the programs of a new environment."""
    if python == sys.executable:
        run(python, "-m", "venv", "--without-pip", "env", cwd=directory)
        pip = python, "-m", "pip", "--python", "env/bin/python"
    else:  # the pip of this interpreter may not support that one
        run(python, "-m", "venv", "env", cwd=directory)
        pip = "env/bin/python", "-m", "pip"
    run(*pip, "install", "--no-compile", source, *arguments, cwd=directory)
    return directory / "env" / "bin"


@pytest.fixture(autouse=True)
def cached_bytecode(monkeypatch):
    """Let the programs compile each module once, because pip compiles none."""
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    """Return arguments for pip. Each wheel is built from its source archive."""
    clone = tmp_path_factory.mktemp("clone")
    run("git", "clone", "--config=core.symlinks=false", ROOT, ".", cwd=clone)
    output = run("make", "dist", f"VENV={sys.prefix}", f"--old-file={sys.prefix}/.dev", cwd=clone)
    assert output.count("PASSED") == 4
    return {
        "full wheel": next(clone.glob("dist/raftyard-*-py3-none-any.whl")),
        "full git": f"git+{clone.as_uri()}",
        "wheel": next(clone.glob("dist/raftyard_consensus-*.whl")),
        "sdist": next(clone.glob("dist/raftyard_consensus-*.tar.gz")),
        "git": f"git+{clone.as_uri()}#subdirectory=library",
    }


@pytest.fixture(scope="module")
def installed(sources, tmp_path_factory):
    """Return the programs of a source, which is installed once; a wheel beside OpenTelemetry."""

    @functools.cache
    def scripts_of(source):
        others = [OPENTELEMETRY] if source.endswith("wheel") else []
        return install(sys.executable, sources[source], tmp_path_factory.mktemp("env"), *others)

    return scripts_of


@pytest.mark.parametrize("python", PYTHONS)
def test_the_first_program_runs(sources, python, tmp_path, record_property):
    scripts = install(python, sources["sdist"], tmp_path, "--compile")
    (site,) = {path.resolve() for path in tmp_path.glob("env/lib/*/site-packages")}
    installed = [
        each for each in distributions(path=[str(site)]) if each.name not in ("pip", "setuptools")
    ]
    sizes = {file: Path(file.locate()).stat().st_size for each in installed for file in each.files}
    bytecode = sum(size for file, size in sizes.items() if file.suffix == ".pyc")
    shipped = sum(sizes.values()) - bytecode
    record_property(
        "counted", f"{len(installed)} packages, {shipped:,} + {bytecode:,} bytes of .pyc"
    )
    by_name = {each.name.replace("_", "-"): each for each in installed}
    direct = {"raftyard-consensus", "attrs", "cryptography", "fastcrc", "protobuf", "tzdata"}
    assert set(by_name) == direct | {"cffi", "pycparser"}
    folders = {file.parts[0] for file in by_name["raftyard-consensus"].files}
    assert folders.isdisjoint({"benchmarks", "chaos", "docs", "examples", "kvstore", "tests"})

    run_the_first_program(scripts, tmp_path)
    advice = "pip install 'raftyard-consensus[{}]'".format
    assert advice("cli") in run(scripts / "raftyard", cwd=tmp_path, code=1)
    statement = "import consensus.engines.pysyncobj"
    assert advice("pysyncobj") in run(scripts / "python", "-c", statement, cwd=tmp_path, code=1)


def run_the_first_program(scripts, directory):
    save_programs(directory, *programs("README.md"))
    address = f"127.0.0.1:{free_ports(1)[0]}"
    for total in (5, 10):
        assert run(scripts / "python", "member.py", address, cwd=directory) == f"{total}\n"


def run_the_first_command(scripts, directory):
    """Follow the README: start three members, add, and kill the leader."""
    save_programs(directory, *programs("README.md"))
    arguments = re.search(r"\$ raftyard (dev .*)", (ROOT / "README.md").read_text())[1].split()
    log = directory / "dev.log"
    process = spawn([str(scripts / "raftyard"), *arguments], log, {}, directory)
    try:
        console = Console(process, log)
        for asset in "", "main.js", "console.css":
            assert httpx.get(console.url + asset, timeout=50, trust_env=False).status_code == 200
        options = "--timeout=50", "--endpoints", console.wait_for(r"ENDPOINTS=(\S+)")[1]
        add = scripts / "raftyard", "call", "add", "amount=5", *options
        assert run(*add, cwd=directory) == "5\n"
        assert "error" not in console.call("kill", name=console.call("report")["report"]["leader"])
        assert run(*add, cwd=directory) == "10\n"
    finally:
        stop_all([process])


@pytest.mark.parametrize("source", ["wheel", "git", "full wheel", "full git"])
def test_each_installation_runs_its_programs(installed, source, tmp_path):
    scripts = installed(source)
    if source.endswith("wheel"):  # all sources have the same requirements
        both = "import opentelemetry.proto.trace.v1.trace_pb2, consensus.transport.wire_pb2"
        run(scripts / "python", "-c", both, cwd=tmp_path)
    run_the_first_program(scripts, tmp_path)
    if source == "full wheel":
        run_the_first_command(scripts, tmp_path)
    if source.startswith("full"):
        run(scripts / "chaos", "--help", cwd=tmp_path)
        run(scripts / "raftyard-chaos", "--help", cwd=tmp_path)
        with Cluster(Program("kvstore", (str(scripts / "kvstore"),)), tmp_path, size=1) as cluster:
            kvctl = (scripts / "kvctl", "--endpoints", cluster.endpoints[0])
            assert run(*kvctl, "put", "/config/title", "hello", cwd=tmp_path) == "OK\n"
            assert run(*kvctl, "get", "/config/title", cwd=tmp_path) == "/config/title\nhello\n"
            assert healthy(cluster.endpoints[0], path="/ui/main.js")


def test_the_wheel_keeps_the_state_when_all_members_are_killed(installed, tmp_path, monkeypatch):
    scripts = installed("wheel")
    monkeypatch.setattr(sys, "executable", str(scripts / "python"))
    for style in ("plain", "attrs"):
        (tmp_path / style).mkdir()
        test_readme.test_the_first_program_survives_the_kill_of_all_members(style, tmp_path / style)


def test_public_clients_of_etcd_work_on_the_fixtures_of_the_wheel(sources, tmp_path):
    wheel = f"{sources['full wheel']}[testing]"
    scripts = install(sys.executable, wheel, tmp_path, "aetcd==1.0.0", "etcd3gw==2.8.0")
    tests = (ROOT / "tests/kvstore/embed/public_clients.py").read_text()
    (tmp_path / "test_clients.py").write_text(tests)
    assert "3 passed" in run(scripts / "pytest", "test_clients.py", cwd=tmp_path)
    run_unrelated_tests(scripts, tmp_path / "unrelated")


def run_unrelated_tests(scripts, directory):
    """A project has its own modules with the names of the four packages."""
    (directory / "tests/chaos").mkdir(parents=True)
    (directory / "tests/chaos/__init__.py").touch()
    (directory / "tests/chaos/test_retry.py").write_text("def test_retry(): pass")
    for name in "consensus", "kvstore", "statemachines":
        (directory / f"{name}.py").write_text("raise SystemExit('imported')")
    command = scripts / "python", "-m", "pytest"
    assert "1 passed" in run(*command, cwd=directory)
    fixtures = run(*command, "--fixtures", "-p", "no:raftyard_chaos", cwd=directory)
    assert "replica_group" in fixtures and "chaos_cluster" not in fixtures


@pytest.mark.parametrize("source", ["wheel", "full wheel"])
def test_the_description_has_no_relative_links(sources, source):
    (distribution,) = distributions(path=[str(sources[source])])
    description = distribution.read_text("METADATA")
    assert "class Counter" in description
    assert not re.findall(r"\]\((?!https://).*", description)


def test_the_extras_provide_the_command_and_the_other_engine(sources, tmp_path):
    scripts = install(PYTHONS[-1], f"{sources['wheel']}[cli,pysyncobj]", tmp_path, "pytest")
    run_unrelated_tests(scripts, tmp_path / "unrelated")
    run_the_first_command(scripts, tmp_path)
    client, peer = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    serve = [scripts / "raftyard", "serve", "statemachines:Counter", "--engine=pysyncobj"]
    serve += [f"--listen-client-urls={client}", f"--listen-peer-urls={peer}"]
    with subprocess.Popen(serve, cwd=tmp_path) as member:
        try:
            call = ["call", "add", f"--endpoints={client}", "--timeout=50"]
            assert run(scripts / "raftyard", *call, cwd=tmp_path) == "1\n"
        finally:
            member.kill()
