"""A site that points its own name at an open port reads no stored data."""

import httpx

from consensus import MethodMachine, Replica, command, context
from consensus.launcher.ports import free_addresses
from tests.waiting import wait_until_sync


class Mail(MethodMachine):
    @command
    def remind(self, address: str) -> None:
        context.schedule(self.send, address, after=3600, key=address)

    @command
    def send(self, address: str) -> None:
        pass


def test_only_an_address_or_localhost_gets_the_keys_of_timers(tmp_path):
    peer, address = free_addresses(2)
    replica = Replica(peer, directory=tmp_path, client_address=address)
    mail = replica.replicate(Mail())
    with replica, httpx.Client(base_url=f"http://{address}", trust_env=False, timeout=60) as http:

        def shows_key(host):
            return "ada@" in http.get("/report", headers={"Host": host}).raise_for_status().text

        mail.remind("ada@example.org")
        wait_until_sync(lambda: shows_key(address), 60)
        assert shows_key("localhost:1") and shows_key("[::1]:1")
        assert not any(map(shows_key, ["news.example", "127.0.0.1.news.example:1", "["]))
