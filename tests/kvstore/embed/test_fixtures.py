"""The pytest fixtures, as the manual uses them."""

import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.client import Client

pytestmark = pytest.mark.slow
GUIDE = Path(__file__).parents[3] / "docs/kvstore/EMBEDDING.md"


def run_pytest(directory, text, *options):
    (directory / "test_user.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-p", "kvstore.pytest_plugin", *options]
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_tests_of_the_guide_pass_under_xdist(tmp_path):
    (text,) = re.findall(r"```py\n(def test_.*?)```", GUIDE.read_text(), re.DOTALL)
    assert "4 passed" in run_pytest(tmp_path, text, "-p", "xdist.plugin", "-n2", "--dist=each")


def test_unused_fixtures_import_nothing(tmp_path):
    text = """
import sys
def test_modules():
    loaded = {name for name in sys.modules if name.startswith(("kvstore", "consensus", "grpc"))}
    assert loaded == {"kvstore", "kvstore.pytest_plugin"}
"""
    assert "1 passed" in run_pytest(tmp_path, text)


def test_a_cluster_keeps_its_data_and_ports_while_all_members_are_stopped(kvstore_cluster):
    endpoints = kvstore_cluster.endpoints
    kvstore_cluster.client.put("key", "value")
    for member in kvstore_cluster.members:
        member.stop()
    with pytest.raises(TimeoutError):
        kvstore_cluster.leader(timeout_s=0)
    for member in kvstore_cluster.members:
        member.start(wait=False)
    kvstore_cluster.wait_ready()
    assert kvstore_cluster.endpoints == endpoints
    assert kvstore_cluster.client.get("key").value == b"value"


def test_a_restarted_member_keeps_its_endpoint_while_the_port_is_free(kvstore_member):
    endpoints = kvstore_member.endpoints
    with Client(endpoints, timeout_s=30) as application:
        application.put("key", "value")
        kvstore_member.stop()
        kvstore_member.start()
        kvstore_member.client.put("key", "again")
        assert application.get("key").value == b"again"
    kvstore_member.stop()
    with socket.create_server((kvstore_member.host, kvstore_member.port)):
        kvstore_member.start()
    assert kvstore_member.endpoints != endpoints


def test_the_python_implementation_of_protobuf_keeps_its_default_pool(tmp_path, monkeypatch):
    text = """
import pickle, pytest
from google.protobuf import descriptor_pool
def test_pool(kvstore_member):
    from kvstore.pb.mvccpb_pb2 import KeyValue
    kvstore_member.client.put("a", "1", timeout_s=30)
    assert pickle.loads(pickle.dumps(KeyValue(key=b"a"))).key == b"a"
    for name in "mvccpb.KeyValue", "etcdserverpb.PutRequest", "authpb.User":
        with pytest.raises(KeyError):
            descriptor_pool.Default().FindMessageTypeByName(name)
"""
    monkeypatch.setenv("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python")
    assert "1 passed" in run_pytest(tmp_path, text)
