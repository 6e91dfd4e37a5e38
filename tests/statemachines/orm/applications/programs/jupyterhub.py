"""A running hub sees a user that another connection has added, and adds one itself."""

import secrets
import subprocess
import sys

import httpx
from jupyterhub import orm
from jupyterhub.proxy import Proxy

from consensus.launcher.ports import free_ports
from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored
from tests.waiting import wait_until_sync


class NoProxy(Proxy):
    """The default proxy needs Node.js, and the hub's API needs no proxy."""

    should_start = False

    async def add_route(self, routespec, target, data):
        pass

    async def delete_route(self, routespec):
        pass

    async def get_all_routes(self):
        return {}


def answers(client):
    try:
        return client.get("/users").is_success
    except httpx.TransportError:
        return False


def main():
    url, token = f"http://127.0.0.1:{free_ports(1)[0]}", secrets.token_hex()
    settings = {
        "db_url": sqlalchemy_url(),
        "bind_url": url,
        "hub_bind_url": url,
        "proxy_class": f"{__spec__.name}.NoProxy",
        "authenticator_class": "null",
        "services": [{"name": "test", "api_token": token}],
        "load_roles": [{"name": "test", "services": ["test"], "scopes": ["admin:users"]}],
    }
    with open("jupyterhub_config.py", "w") as file:
        file.writelines(f"c.JupyterHub.{name} = {value!r}\n" for name, value in settings.items())
    headers = {"Authorization": f"token {token}"}
    with (
        httpx.Client(
            base_url=f"{url}/hub/api", headers=headers, trust_env=False, timeout=60
        ) as api,
        subprocess.Popen([sys.executable, "-m", "jupyterhub"]) as hub,
    ):
        try:
            wait_until_sync(lambda: hub.poll() is not None or answers(api), timeout_s=300)
            assert api.get("/users/ada").status_code == 404
            with orm.new_session_factory(sqlalchemy_url())() as session:
                session.add(orm.User(name="ada"))
                session.commit()
            assert api.get("/users/ada").status_code == 200
            assert api.post("/users/bob").status_code == 201
        finally:
            hub.terminate()
    assert stored("SELECT name FROM users ORDER BY name") == [("ada",), ("bob",)]


if __name__ == "__main__":
    main()
