"""Starts kvstore and etcd from snapshots, and reads everything that a snapshot must preserve."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path
from typing import Any, Self

import grpc
from google.protobuf.message_factory import GetMessageClass

from kvstore.pb import etcdserverpb_pb2 as pb
from tests.clusters import Cluster, Program
from tests.interop import require_etcd
from tests.kvstore.cli.kvctl.running import clean_environment, kvctl

KVSTORE = "kvstore"
"""In the place of a release of etcd."""
PASSWORD = "secret"
RESTORE_FLAGS = ("--name", "--data-dir", "--initial-cluster", "--initial-advertise-peer-urls")
TIMEOUT_S = 60


def new_cluster(release: str, directory: Path, size: int = 1, *flags: str) -> Cluster:
    program = Program.kvstore()
    if release != KVSTORE:
        program = Program("etcd", (require_etcd("etcd", release),), ends_with=signal.SIGKILL)
    return Cluster(program, directory, size, ("--bcrypt-cost=4", *flags))


def run_tool(name: str, release: str, *arguments: object) -> str:
    """Run etcdctl or etcdutl, or kvctl in their place; return the output."""
    words = list(map(str, arguments))
    if release == KVSTORE:
        output = kvctl(words, {})
        assert output.status == 0, output.stderr
        return output.stdout.decode()
    done = subprocess.run(
        [require_etcd("etcdctl" if release == "3.4" else name, release), *words],
        env=clean_environment({}),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def restore(release: str, source: Path, command: list[str], *flags: str) -> None:
    """Create the data directory of the member that ``command`` starts."""
    own = [f"{flag}={command[command.index(flag) + 1]}" for flag in RESTORE_FLAGS]
    run_tool("etcdutl", release, "snapshot", "restore", source, *own, *flags)


def restored(release: str, source: Path, directory: Path, *flags: str, size: int = 1) -> Cluster:
    """Return a restored cluster that has not been started."""
    cluster = new_cluster(release, directory, size)
    for member in cluster.members:
        restore(release, source, cluster.command(member), *flags)
    return cluster


class Connection:
    """Blocking calls to one member."""

    def __init__(self, endpoint: str, tls: grpc.ChannelCredentials | None = None) -> None:
        options = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]
        self._channel = (
            grpc.secure_channel(endpoint, tls, options)
            if tls
            else grpc.insecure_channel(endpoint, options)
        )
        self._options: dict[str, Any] = {"timeout": TIMEOUT_S, "wait_for_ready": True}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.close()

    def call(self, path: str, /, **fields: Any) -> Any:
        service, name = path.split("/")
        method = pb.DESCRIPTOR.services_by_name[service].methods_by_name[name]
        request = GetMessageClass(method.input_type)(**fields).SerializeToString()
        response = self._channel.unary_unary(f"/etcdserverpb.{path}")(request, **self._options)
        return GetMessageClass(method.output_type).FromString(response)

    def log_in(self, user: str = "root") -> Self:
        token = self.call("Auth/Authenticate", name=user, password=PASSWORD).token
        self._options["metadata"] = [("token", token)]
        return self

    def all_keys(self, revision: int = 0) -> Any:
        return self.call("KV/Range", key=b"\0", range_end=b"\0", revision=revision)

    def history(self, newest: int, start: int = 1) -> tuple[int, list[Any]]:
        """Return the compact revision, and all events after it."""
        watch = pb.WatchCreateRequest(
            key=b"\0", range_end=b"\0", start_revision=start, prev_kv=True
        )
        request = pb.WatchRequest(create_request=watch).SerializeToString()
        method = self._channel.stream_stream("/etcdserverpb.Watch/Watch")
        stream = method(iter([request]), **self._options)
        events: list[Any] = []
        try:
            while start <= newest and not (events and events[-1].kv.mod_revision == newest):
                response = pb.WatchResponse.FromString(next(stream))
                if response.compact_revision:
                    return self.history(newest, response.compact_revision + 1)
                events += response.events
        finally:
            stream.cancel()
        return start - 1, events

    def contents(self) -> dict[str, Any]:
        """Return keys, history, leases, users and roles, to compare them with another server's."""
        call, current = self.call, self.all_keys()
        compacted, events = self.history(current.header.revision)
        leases = [
            call("Lease/LeaseTimeToLive", ID=lease.ID, keys=True)
            for lease in call("Lease/LeaseLeases").leases
        ]
        users, roles = call("Auth/UserList").users, call("Auth/RoleList").roles
        return {
            "revision": current.header.revision,
            "compact revision": compacted,
            "keys": list(current.kvs),
            "oldest keys": list(self.all_keys(max(compacted, 1)).kvs),
            "events": events,
            "leases": {lease.ID: (lease.grantedTTL, sorted(lease.keys)) for lease in leases},
            "users": {name: list(call("Auth/UserGet", name=name).roles) for name in users},
            "roles": {name: list(call("Auth/RoleGet", role=name).perm) for name in roles},
        }

    def add_users(self) -> None:
        """Add root, and ann, who may read the keys below /k/."""
        self.call("Auth/RoleAdd", name="reader")
        permission = {"key": b"/k/", "range_end": b"/k0"}
        self.call("Auth/RoleGrantPermission", name="reader", perm=permission)
        for user, role in (("root", "root"), ("ann", "reader")):
            self.call("Auth/UserAdd", name=user, password=PASSWORD)
            self.call("Auth/UserGrantRole", user=user, role=role)
        self.call("Auth/UserAdd", name="zoë", options={"no_password": True})
