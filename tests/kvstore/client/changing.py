"""A cluster whose members are replaced by the steps of OPERATIONS.md."""

import re
import shutil

from kvstore.errors import MEMBER_NOT_FOUND, MEMBER_NOT_LEARNER, PEER_URL_EXISTS
from tests.clusters import Cluster
from tests.kvstore.cli.kvctl.running import kvctl
from tests.waiting import wait_until_sync

WAIT_S = 90


class ChangingCluster(Cluster):
    def retry(self, *words, at=None, done=None):
        """Repeat a command of kvctl until it succeeds; return its output.

        ``done`` is the error after an attempt that was applied, but whose answer was lost.
        """
        variables, outputs = {"ETCDCTL_ENDPOINTS": at or ",".join(self.endpoints)}, []

        def succeeds():
            outputs[:] = [kvctl(words, variables)]
            is_done = done and outputs[0].stderr == f"Error: {done.message}\n".encode()
            return outputs[0].status == 0 or is_done

        try:
            wait_until_sync(succeeds, WAIT_S)
        except AssertionError:
            raise AssertionError(f"{words}: {outputs}") from None
        return outputs[0].stdout.decode()

    def id_of(self, member):
        rows = self.retry("member", "list")
        return re.search(rf"^(\w+), .*http://{re.escape(member.peer)},", rows, re.MULTILINE)[1]

    def remove(self, member):
        self.retry("member", "remove", self.id_of(member), done=MEMBER_NOT_FOUND)

    def promote(self, member):
        self.retry("member", "promote", self.id_of(member), done=MEMBER_NOT_LEARNER)

    def add_learner(self, member):
        """Add a member with an empty directory, and wait until it serves as a learner."""
        shutil.rmtree(member.data, ignore_errors=True)
        words = "member", "add", member.name, "--learner", f"--peer-urls=http://{member.peer}"
        self.retry(*words, done=PEER_URL_EXISTS)
        member.flags = ["--initial-cluster-state", "existing"]
        self.launch(member)
        self.retry("get", "a", "--consistency", "s", at=member.client)
