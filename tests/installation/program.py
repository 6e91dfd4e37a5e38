"""Runs a program of the product on a host: ``NAMESPACE create ...`` or ``NAMESPACE serve ...``."""

import ctypes
import json
import os
import subprocess
import sys
from functools import partial

from benchmarks.library.product.older_releases import add_middleware_if_missing
from consensus import ConsensusError, Replica, with_options

CLONE_NEWNS = 0x20000


def enter(namespace):
    """Unlike ``nsenter``, this lets the tests fork the program from a warm parent."""
    with open(namespace) as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0):
            raise OSError(ctypes.get_errno(), f"cannot enter {namespace}")


def replace_hosts_file(path):
    """Replace /etc/hosts for this process only."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), "cannot create a mount namespace")
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    subprocess.run(["mount", "--bind", path, "/etc/hosts"], check=True)


def serve(web_socket, options):
    """``options`` are for ``Replica.open``. Customers set the addresses, and vendors the rest."""
    import uvicorn

    options = json.loads(options)
    os.environ["SHOP_ADDRESS"] = options.pop("address", "")
    os.environ["SHOP_LISTEN"] = options.get("listen", "")
    os.environ["SHOP_MEMBERS"] = json.dumps(options.pop("members", {}))
    Replica.open = partial(Replica.open, **options)
    import shop_server

    add_routes(shop_server.app, shop_server)
    uvicorn.run(shop_server.app, uds=web_socket, access_log=False, timeout_graceful_shutdown=5)


def add_routes(app, server):
    """These stand in for the ``raftyard`` commands, which the test could not run so often."""
    replica = server.replica

    @app.post("/admin/stock")
    def restock(line: server.Line):
        with_options(server.shop, idempotency_key="stock").restock(line)

    @app.get("/admin/problems")
    def problems():
        return [f"{each.code}: {each.cause}. {each.remedy}" for each in replica.health().problems]

    @app.get("/admin/members")
    def members():
        return replica.members()

    @app.delete("/admin/members/{name}")
    def remove(name: str):
        replica.remove_member(name)

    @app.get("/admin/tolerated-failures")
    def tolerated_failures():
        return replica.report().tolerated_failures or 0

    @app.get("/admin/leads")
    def leads():
        return replica.status().engine.leader == replica.name


def create_with_older_release(address, _=None, join=None):
    try:
        Replica.create("data", address, join=join)
    except ConsensusError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    enter(sys.argv.pop(1))
    if os.path.exists("hosts"):
        replace_hosts_file("hosts")
    is_older = add_middleware_if_missing()
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    elif is_older:
        create_with_older_release(*sys.argv[2:])
    else:
        from consensus.cli import main

        main(["member", *sys.argv[1:], "--data-dir=data"])
