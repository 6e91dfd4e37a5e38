"""Real members for the console's tests, and a client that prepares and checks their data."""

from __future__ import annotations

import base64
import ssl
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import httpx

from tests.certificates import Authority
from tests.clusters import Cluster, MemberProcess, Program

TIMEOUT_S = 60.0
PASSWORD = "pass wörd"
CONSOLE_HEADERS = {"x-kvstore-console": "1"}


def b64(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


class Members(Cluster):
    """A cluster whose first member gets the requests, unless ``target`` is changed."""

    def __init__(
        self, directory: Path, size: int = 1, flags: Sequence[str] = (), tls: bool = False
    ) -> None:
        super().__init__(Program.kvstore(), directory, size, ("--bcrypt-cost=4", *flags))
        self.scheme = self.peer_scheme = "https" if tls else "http"
        self.authority = Authority(directory / "tls")
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.load_verify_locations(self.authority.file)
        self.tls = self.context if tls else None
        self.target = self.members[0]
        self.token = ""

    def command(self, member: MemberProcess) -> list[str]:
        command = super().command(member)
        if self.scheme == "https":
            cert, key = self.authority.sign(member.name)
            command += [f"--cert-file={cert}", f"--key-file={key}"]
            command += [f"--peer-cert-file={cert}", f"--peer-key-file={key}"]
            command += [f"--peer-trusted-ca-file={self.authority.file}"]
        return command

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.target.client}"

    def request(self, method: str, path: str, **options: Any) -> httpx.Response:
        headers = {"authorization": self.token} if self.token else {}
        with httpx.Client(verify=self.context, headers=headers, trust_env=False) as client:
            return client.request(method, self.url + path, timeout=TIMEOUT_S, **options)

    def console(self, operation: str, /, **fields: Any) -> httpx.Response:
        return self.request("POST", f"/ui/api/{operation}", json=fields, headers=CONSOLE_HEADERS)

    def call(self, route: str, /, **fields: Any) -> Any:
        """Call the JSON gateway, which must succeed."""
        response = self.request("POST", f"/v3/{route}", json=fields)
        assert response.is_success, response.text
        return response.json()

    def put(self, key: str | bytes, value: str | bytes = "", lease: int = 0) -> int:
        response = self.call("kv/put", key=b64(key), value=b64(value), lease=lease)
        return int(response["header"]["revision"])

    def put_all(self, pairs: Mapping[Any, Any]) -> None:
        puts = [{"request_put": {"key": b64(k), "value": b64(v)}} for k, v in pairs.items()]
        for start in range(0, len(puts), 32):
            self.call("kv/txn", success=puts[start : start + 32])

    def delete(self, key: str) -> int:
        return int(self.call("kv/deleterange", key=b64(key))["header"]["revision"])

    def pairs(self) -> dict[bytes, bytes]:
        pairs = self.call("kv/range", key=b64("\0"), range_end=b64("\0")).get("kvs", [])
        return {base64.b64decode(p["key"]): base64.b64decode(p.get("value", "")) for p in pairs}

    def grant(self, ttl_s: int = 3600, id: int = 0) -> int:
        return int(self.call("lease/grant", TTL=ttl_s, ID=id)["ID"])

    def add_user(self, name: str, folders: Mapping[str, str]) -> None:
        """Add a user and a role of this name, with a type of permission for each folder."""
        self.call("auth/user/add", name=name, password=PASSWORD)
        self.call("auth/role/add", name=name)
        self.call("auth/user/grant", user=name, role=name)
        for folder, access in folders.items():
            perm = {"permType": access, "key": b64(folder), "range_end": b64(folder[:-1] + "0")}
            self.call("auth/role/grant", name=name, perm=perm)

    def enable_auth(self) -> None:
        self.add_user("root", {})
        self.call("auth/enable")
        self.sign_in("root")

    def sign_in(self, name: str) -> None:
        self.token = ""
        self.token = self.call("auth/authenticate", name=name, password=PASSWORD)["token"]

    def ids(self) -> dict[str, str]:
        members = self.call("cluster/member/list", linearizable=True)["members"]
        return {member.get("name", ""): member["ID"] for member in members}

    def leader(self) -> MemberProcess:
        ids, leader = self.ids(), self.call("maintenance/status")["leader"]
        return next(member for member in self.members if ids[member.name] == leader)
