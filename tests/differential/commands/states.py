"""Creates the state in which each line begins, and reads the state that it leaves."""

import base64
import http.client
import itertools
import json
import select

LEASE = 0xABC
LEASE_TTL_S = 90_000
ALL_KEYS = {"key": b"\0", "range_end": b"\0"}
PASSWORDS = "secret", "typed", "other", "--hex=false"


def _request(connection, method, path, body=None, headers=None):
    """Return the answer and its headers."""
    if connection.sock and select.select([connection.sock], [], [], 0)[0]:
        connection.close()  # The server has closed the idle connection.
    connection.request(method, path, body, headers or {})
    response = connection.getresponse()
    return json.load(response), response.headers


class V3State:
    """The keys of a server, and the further state that a group of commands uses."""

    def __init__(self, address):
        self._connection = http.client.HTTPConnection(address, timeout=60)
        self._values = {}
        self._hosts = itertools.count(256)

    def _unused_url(self):
        """A member's ID depends on its URL and the second, and a removed ID cannot return."""
        return "http://127.1.{}.{}:1".format(*divmod(next(self._hosts), 256))

    def attempt(self, path, token="", **fields):
        body = json.dumps(fields, default=lambda data: base64.b64encode(data).decode())
        headers = {"Authorization": token} if token else {}
        return _request(self._connection, "POST", f"/v3/{path}", body.encode(), headers)[0]

    def call(self, path, token="", **fields):
        answer = self.attempt(path, token, **fields)
        assert "code" not in answer, (path, answer)
        return answer

    def _reset_keys(self):
        for lease in self.call("lease/leases").get("leases", ()):
            self.attempt("lease/revoke", **lease)
        self.call("lease/grant", ID=LEASE, TTL=LEASE_TTL_S)
        self.call("kv/deleterange", **ALL_KEYS)
        values = {}
        writes = (b"/b", b"\xff<\n", LEASE), (b"/a", b"1", 0), (b"/a/x", b"2", 0), (b"/a", b"3", 0)
        for number, (key, value, lease) in enumerate(writes, 1):
            header = self.call("kv/put", key=key, value=value, lease=lease)["header"]
            values[f"r{number}"] = int(header["revision"])
        values["member"] = f"{int(header['member_id']):x}"
        return values

    def has_changed(self):
        """Return whether a key was written since ``reset``."""
        return int(self.call("kv/range", key=b"/")["header"]["revision"]) != self._values.get("r4")

    def reset(self, group):
        """Return the values for the placeholders of the samples.

        Unchanged keys are not written again, so that hashes and log indexes are comparable.
        """
        if self.has_changed():
            self._values = self._reset_keys()
        values = dict(self._values)
        if group in ("user", "role", "auth"):
            self._reset_users()
        elif group == "alarm":
            self.call("maintenance/alarm", action="ACTIVATE", memberID=171, alarm="NOSPACE")
        elif group == "member":
            url, values["peer"] = self._unused_url(), self._unused_url()
            added = self.call("cluster/member/add", peerURLs=[url], isLearner=True)
            values["learner"] = f"{int(added['member']['ID']):x}"
        return values

    def _reset_users(self):
        for name in self.call("auth/user/list").get("users", ()):
            self.call("auth/user/delete", name=name)
        for name in self.call("auth/role/list").get("roles", ()):
            self.call("auth/role/delete", role=name)
        for user, role in (("root", "root"), ("ann", "reader")):
            self.call("auth/user/add", name=user, password="secret")
            self.call("auth/role/add", name=role)
            self.call("auth/user/grant", user=user, role=role)
        for end in (b"", b"/b", b"\0"):
            self.call("auth/role/grant", name="reader", perm={"key": b"/a", "range_end": end})

    def _log_in(self, name, password):
        return self.attempt("auth/authenticate", name=name, password=password).get("token")

    def enable_auth(self):
        """Return a token."""
        self._reset_users()
        self.call("auth/enable")
        return self._log_in("root", "secret")

    def disable_auth(self):
        """Return whether it was enabled."""
        token = self._log_in("root", "secret")
        return bool(token and self.call("auth/disable", token))

    def collect(self, group):
        """Return the state, and remove what would disturb the lines of other groups."""
        pairs = self.call("kv/range", **ALL_KEYS).get("kvs", ())
        state = [[pair.get(name) for name in ("key", "value", "lease")] for pair in pairs]
        if group == "compaction":
            state.append(
                self.attempt("kv/range", key=b"/", revision=self._values["r1"]).get("code")
            )
            self._values = {}
        elif group == "lease":
            state.append(len(self.call("lease/leases").get("leases", ())))
            if state[-1] != 1:
                self._values = {}
        elif group == "user":
            state += self._users()
        elif group == "role":
            for name in self.call("auth/role/list")["roles"]:
                state.append([name, self.call("auth/role/get", role=name).get("perm")])
        elif group == "alarm":
            for alarm in self.call("maintenance/alarm").get("alarms", ()):
                state.append(self.call("maintenance/alarm", action="DEACTIVATE", **alarm)["alarms"])
        elif group == "downgrade":
            state.append(self.call("maintenance/status").get("downgradeInfo"))
            self.attempt("maintenance/downgrade", action="CANCEL")
        elif group == "member":
            members = self.call("cluster/member/list")["members"]
            learners = [each for each in members if each.get("isLearner")]
            for learner in learners:
                self.call("cluster/member/remove", ID=learner["ID"])
            state += sorted([url[-1] for url in each["peerURLs"]] for each in learners)
        return state

    def _users(self):
        names = [name for name in self.call("auth/user/list")["users"] if name != "root"]
        roles = [self.call("auth/user/get", name=name).get("roles") for name in names]
        self.call("auth/enable")
        passwords = [[each for each in PASSWORDS if self._log_in(name, each)] for name in names]
        self.disable_auth()
        return [names, roles, passwords]


def _rough_ttl(node):
    """Round the TTL, which decreases during the test."""
    return round(node["ttl"] / 300) if "ttl" in node else None


class V2State:
    """The tree of a server's v2 API."""

    def __init__(self, address):
        self._connection = http.client.HTTPConnection(address, timeout=60)
        self._values = {}

    def _node(self, method, path):
        return _request(self._connection, method, f"/v2/keys{path}")[0]["node"]

    def has_changed(self):
        _, headers = _request(self._connection, "GET", "/v2/keys/")
        return int(headers["X-Etcd-Index"]) != self._values.get("r4")

    def reset(self, group):
        if not self.has_changed():
            return self._values
        for key in {node["key"] for node in self._node("GET", "/").get("nodes", ())}:
            self._node("DELETE", f"{key}?recursive=true")
        writes = "/empty?dir=true", "/d/a?value=1", "/d/e/b?value=2", "/f?value=last"
        for number, write in enumerate(writes, 1):
            self._values[f"r{number}"] = self._node("PUT", write)["modifiedIndex"]
        return self._values

    def collect(self, group):
        nodes = [self._node("GET", "/?recursive=true&sorted=true")]
        for node in nodes:  # grows with the children
            nodes += node.get("nodes", ())
        return [[node["key"], node.get("value"), _rough_ttl(node)] for node in nodes[1:]]
