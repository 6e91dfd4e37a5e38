"""Checks of a real Kubernetes control plane on kvstore."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import attrs
import grpc

from examples.kubernetes.control_plane import CONTROLLERS, MEMBERS, PORTS, ControlPlane
from tests.interop import free_ports, require_etcd, require_kubernetes
from tests.kvstore.etcdsnapshot.servers import KVSTORE, Connection, restore, restored, run_tool

CORE = "/api/v1/namespaces/default"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
LONG_LEASES = ("--leader-elect-lease-duration=120s", "--leader-elect-renew-deadline=100s")
"""By default a controller exits when a loaded machine delays it for 10 s."""


@attrs.frozen
class Scale:
    nodes: int
    pods: int
    objects: int
    failovers: int


SAMPLE = Scale(nodes=2, pods=6, objects=40, failovers=1)
FULL = Scale(nodes=20, pods=300, objects=3000, failovers=5)


def run_checks(directory: Path, scale: Scale, report: Callable[[str], object]) -> None:
    """Run all checks in order; each continues with the state that the last one left."""
    with ControlPlane(directory, require_kubernetes(), free_ports(PORTS)) as plane:
        checks = Checks(plane, scale)
        steps = [
            checks.migrate_from_etcd,
            checks.schedule_pods,
            checks.list_and_watch,
            checks.concurrent_updates,
            *[checks.kill_leader] * scale.failovers,
        ]
        if scale is FULL:
            steps += [checks.custom_resources, checks.kill_all_members, checks.collect_garbage]
        steps += [checks.migrate_to_etcd]
        if scale is FULL:
            steps += [checks.restore_backup, checks.expire_and_compact]
        for step in steps:
            step()
            report(f"ok  {step.__doc__}")


class Checks:
    def __init__(self, plane: ControlPlane, scale: Scale) -> None:
        self.plane = plane
        self.scale = scale
        self.replicas = scale.pods
        self.backup = plane.directory / "backup.db"

    def migrate_from_etcd(self) -> None:
        """A snapshot of etcd, restored into three kvstore members, serves the same objects."""
        self.plane.start_members(*MEMBERS, program=[require_etcd()])
        self.plane.start_apiserver()
        secret = self.create(f"{CORE}/secrets", "from-etcd", stringData={"a": "b"})
        self.create_event("from-etcd")
        self.plane.kill("kube-apiserver")
        with self.connect() as etcd:
            etcd.add_users()
        expected = self.save()
        self.replace_store()
        for name in MEMBERS:
            with self.connect(name) as member:
                assert member.contents() == expected
        self.plane.start_apiserver()
        assert self.get(f"{CORE}/secrets/from-etcd") == secret

    def schedule_pods(self) -> None:
        """The controller manager creates the pods of a deployment, and the scheduler binds them."""
        self.plane.start_controllers(*LONG_LEASES)
        for number in range(self.scale.nodes):
            capacity = {"cpu": "8", "memory": "32Gi", "pods": "110"}
            self.create("/api/v1/nodes", f"node{number}", status={"capacity": capacity})
            self.patch(f"/api/v1/nodes/node{number}", spec={"taints": None})
        labels = {"app": "web"}
        template = {
            "metadata": {"labels": labels},
            "spec": {
                "containers": [{"name": "web", "image": "web"}],
                "terminationGracePeriodSeconds": 0,
            },
        }
        spec = {"selector": {"matchLabels": labels}, "template": template}
        self.create(DEPLOYMENTS, "web", spec=spec)
        self.scale_by(0)

    def list_and_watch(self) -> None:
        """The pages of a list show one revision, and a watch from it returns the later changes."""
        path, count = f"{CORE}/secrets", self.scale.objects
        names = [f"item{number:05}" for number in range(count)]
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda name: self.create(path, name, data={"a": "x" * 2000}), names))
        page = self.get(path, limit=count // 7)
        version, listed = page["metadata"]["resourceVersion"], page["items"]
        self.plane.api.delete(f"{path}/{names[-1]}").raise_for_status()
        self.create(path, "later")
        while token := page["metadata"].get("continue"):
            page = self.get(path, limit=count // 7, **{"continue": token})
            listed += page["items"]
        assert [item["metadata"]["name"] for item in listed] == ["from-etcd", *names]
        assert self.watch(path, version, 2) == [("DELETED", names[-1]), ("ADDED", "later")]

    def concurrent_updates(self) -> None:
        """Of concurrent updates of one version of an object, exactly one succeeds."""
        original = self.create(f"{CORE}/configmaps", "contended")

        def update(writer: int) -> int:
            changed = {**original, "data": {"writer": str(writer)}}
            return self.plane.api.put(f"{CORE}/configmaps/contended", json=changed).status_code

        with ThreadPoolExecutor(8) as pool:
            assert sorted(pool.map(update, range(8))) == [200] + [409] * 7

    def kill_leader(self) -> None:
        """Pods are created and scheduled after the store's leader is killed."""
        leaders: list[str] = []

        def find_leader() -> list[str]:
            leaders.extend(filter(self.is_leader, MEMBERS))
            return leaders

        self.plane.wait_for(find_leader, "a leader")
        self.plane.kill(leaders[0])
        self.scale_by(3)
        self.plane.start_members(leaders[0])

    def custom_resources(self) -> None:
        """Custom resources are defined, stored and watched."""
        schema = {"openAPIV3Schema": {"type": "object"}}
        spec = {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        }
        definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        self.create(definitions, "widgets.example.com", spec=spec)
        path = "/apis/example.com/v1/widgets"
        self.plane.wait_for(lambda: self.get(path), path)
        version = self.get(path)["metadata"]["resourceVersion"]
        self.create(path, "one", apiVersion="example.com/v1", kind="Widget")
        assert self.watch(path, version, 1) == [("ADDED", "one")]

    def kill_all_members(self) -> None:
        """No object is lost when all members are killed, and the control plane continues."""
        secret = self.create(f"{CORE}/secrets", "before-the-crash")
        self.plane.kill(*MEMBERS)
        self.plane.start_members(*MEMBERS)
        self.scale_by(-10)
        path = f"{CORE}/secrets/before-the-crash"
        self.plane.wait_for(lambda: self.get(path) == secret, path)

    def collect_garbage(self) -> None:
        """The garbage collector removes the pods of a deleted deployment."""
        self.plane.api.delete(f"{DEPLOYMENTS}/web").raise_for_status()
        self.plane.wait_for(lambda: not self.get(f"{CORE}/pods")["items"], "the removal of pods")

    def migrate_to_etcd(self) -> None:
        """A snapshot restores into etcd with equal keys, revisions, leases, users and roles."""
        self.plane.kill(*CONTROLLERS, "kube-apiserver")
        expected = self.save()
        assert all(expected[part] for part in ("keys", "events", "leases", "users", "roles"))
        with (
            restored("3.7", self.backup, self.plane.directory / "etcd") as cluster,
            Connection(cluster.endpoints[0]) as etcd,
        ):
            assert etcd.contents() == expected

    def restore_backup(self) -> None:
        """After a restore with a bumped revision, a running API server discards its cache."""
        self.plane.start_apiserver()
        self.create(f"{CORE}/configmaps", "after-the-backup")

        def is_cached() -> bool:
            items = self.get(f"{CORE}/configmaps", resourceVersion=0)["items"]
            return "after-the-backup" in [item["metadata"]["name"] for item in items]

        self.plane.wait_for(is_cached, "the object in the cache")
        self.replace_store("--bump-revision=1000000000", "--mark-compacted")
        self.plane.wait_for(lambda: not is_cached(), "a new cache")

    def expire_and_compact(self) -> None:
        """Without the watch cache: events expire, and compacted versions answer 410 Gone."""
        plane = self.plane
        plane.kill("kube-apiserver")
        flags = ("--watch-cache=false", "--event-ttl=5s", "--etcd-compaction-interval=10s")
        plane.start_apiserver(*flags)
        version = self.create_event("short")["metadata"]["resourceVersion"]
        assert self.watch(f"{CORE}/events", version, 1) == [("DELETED", "short")]
        old = f"{CORE}/events?limit=1&resourceVersionMatch=Exact&resourceVersion={version}"
        plane.wait_for(lambda: plane.api.get(old).status_code == 410, "a compaction")

    # -- the API server --------------------------------------------------------------------------

    def get(self, path: str, **parameters: Any) -> Any:
        return self.plane.api.get(path, params=parameters).raise_for_status().json()

    def create(self, path: str, name: str, **fields: Any) -> Any:
        response = self.plane.api.post(path, json={"metadata": {"name": name}, **fields})
        assert response.status_code == 201, response.text
        return response.json()

    def create_event(self, name: str) -> Any:
        return self.create(f"{CORE}/events", name, involvedObject={"namespace": "default"})

    def patch(self, path: str, **fields: Any) -> None:
        api, headers = self.plane.api, {"content-type": "application/merge-patch+json"}
        self.plane.wait_for(lambda: api.patch(path, json=fields, headers=headers).is_success, path)

    def watch(self, path: str, version: str, count: int) -> list[tuple[str, str]]:
        parameters = {"watch": "1", "resourceVersion": version}
        with self.plane.api.stream("GET", path, params=parameters) as response:
            lines = response.raise_for_status().iter_lines()
            events = [json.loads(next(lines)) for _ in range(count)]
        return [(event["type"], event["object"]["metadata"].get("name")) for event in events]

    def scale_by(self, change: int) -> None:
        self.replicas += change
        self.patch(f"{DEPLOYMENTS}/web", spec={"replicas": self.replicas})

        def scheduled() -> bool:
            pods = self.get(f"{CORE}/pods")["items"]
            return len(pods) == self.replicas and all("nodeName" in pod["spec"] for pod in pods)

        self.plane.wait_for(scheduled, f"{self.replicas} scheduled pods")

    # -- the store -------------------------------------------------------------------------------

    def connect(self, name: str = MEMBERS[0]) -> Connection:
        files = ("store-ca.crt", "store-client.key", "store-client.crt")
        pems = [(self.plane.directory / file).read_bytes() for file in files]
        endpoint = self.plane.client_urls[name].removeprefix("https://")
        return Connection(endpoint, grpc.ssl_channel_credentials(*pems))

    def is_leader(self, name: str) -> bool:
        with self.connect(name) as member:
            status = member.call("Maintenance/Status")
        return bool(status.leader == status.header.member_id)

    def save(self) -> dict[str, Any]:
        """Save a snapshot with etcdctl, and return the contents of the store at that time."""
        variables = self.plane.environment()
        flags = [
            f"--{name.lower()}={variables[f'ETCDCTL_{name}']}" for name in ("CACERT", "CERT", "KEY")
        ]
        flags += [f"--endpoints={self.plane.client_urls[MEMBERS[0]]}"]
        with self.connect() as member:
            for _ in range(5):  # writes of the killed API server may still be in progress
                contents = member.contents()
                run_tool("etcdctl", "3.7", "snapshot", "save", self.backup, *flags)
                if member.contents() == contents:
                    return contents
        raise AssertionError("the store changes without a client")

    def replace_store(self, *flags: str) -> None:
        """Replace all members by kvstore members with the data of the backup."""
        self.plane.kill(*MEMBERS)
        for name in MEMBERS:
            shutil.rmtree(self.plane.directory / name)
            restore(KVSTORE, self.backup, self.plane.member_flags(name), *flags)
        self.plane.start_members(*MEMBERS)
