"""The product is built without sources, with the guide's commands, and upgraded under load."""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from tests.docs.manual import ROOT
from tests.examples.product import FOUND, JOIN, TIMEOUT_S, Load, Server, Versions
from tests.examples.reader import blocks
from tests.interop import SETUP_BIN, require_program, unavailable
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200), pytest.mark.new_interpreter]

WRITE_LABEL, CYTHON, PYINSTALLER = blocks("DEPLOYMENTS", "Ship without sources")


def build(directory, shop, variables, commands):
    """Build one release, and delete its sources. Return the variables with which it runs."""
    directory.mkdir()
    for source in shop, *ROOT.glob("examples/product/*.py"):
        shutil.copy(source, directory)
    options = {"CFLAGS": "-O0", "PYINSTALLER_CONFIG_DIR": str(directory / "cache")}
    script = WRITE_LABEL + commands
    subprocess.run(["sh", "-ec", script], cwd=directory, env=variables | options, check=True)
    for source in directory.glob("*.py"):
        source.unlink()
    assert not list(directory.rglob("shop.py"))
    if commands == PYINSTALLER:
        return {"PATH": os.defpath, "FROZEN_SHOP": str(directory / "dist/shop/shop")}
    return variables | {"PYTHONPATH": str(directory)}


@pytest.fixture(params=[CYTHON, PYINSTALLER], ids=["cython", "pyinstaller"])
def releases(request, tmp_path, monkeypatch):
    require_program("gcc" if request.param == CYTHON else "objdump")
    python = sys.executable
    if request.param == PYINSTALLER:  # it needs Python's shared library; see tests/setup.sh
        python = SETUP_BIN / "shared-python/bin/python"
        if not python.exists():
            unavailable("no Python with a shared library is installed: run `make setup`")
        monkeypatch.setenv("PIP_IGNORE_REQUIRES_PYTHON", "1")
    versions = Versions(tmp_path, python)
    tools = Path(__file__).with_name("build_tools.txt")
    versions.environment.install(tmp_path, "--requirement", tools)
    (first,) = tmp_path.glob("env/lib/*/site-packages/shop.py")
    second = tmp_path / "second/shop.py"
    old = build(tmp_path / "old", first, versions.first, request.param)
    new = build(tmp_path / "new", second, versions.second, request.param)
    for source in first, second:  # so that no server can fall back to them
        source.unlink()
    return old, new


def wait_until_no_label_problem(server):
    """The report includes the problems of the other members, which arrive once a second."""
    texts = [""]

    def has_none():
        texts[0] = str([each.code.value for each in server.report().problems])
        return "label-" not in texts[0]

    wait_until_sync(has_none, TIMEOUT_S, what=texts)


def test_a_build_without_sources_is_upgraded_with_a_migration(releases, tmp_path):
    old, new = releases
    limits = httpx.Limits(max_keepalive_connections=0)
    with contextlib.ExitStack() as running:
        http = running.enter_context(httpx.Client(timeout=90, trust_env=False, limits=limits))
        servers = a, b, c = [Server(tmp_path / name, http, 10_000) for name in "abc"]
        for server in servers:
            running.callback(server.kill)
            assert server.admin(FOUND if server is a else JOIN, old, a) is None
            server.start(old)
            server.wait_for("ready")
        a.restock(old)
        load = running.enter_context(Load(servers))
        load.start()
        load.wait_for_orders()

        a.upgrade_successfully(old, new)
        assert not a.passes("serving"), "the two builds have different labels"
        for server in b, c:
            server.upgrade_successfully(old, new)
        load.stop()
        for server in servers:
            server.wait_for("serving")
            load.verify(server)
            oldest, *_, newest = server.orders()
            assert oldest["has_delivery"] and not newest["has_delivery"]
            wait_until_no_label_problem(server)
            assert "consensus.methods.unstored" not in server.log.read_text()
