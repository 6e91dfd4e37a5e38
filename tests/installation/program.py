"""Runs a program of the product on a host: ``NAMESPACE create ...`` or ``NAMESPACE serve ...``."""

import ctypes
import json
import os
import subprocess
import sys
from functools import partial

from consensus import Replica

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
    uvicorn.run("shop_server:app", uds=web_socket, access_log=False, timeout_graceful_shutdown=5)


if __name__ == "__main__":
    enter(sys.argv.pop(1))
    if os.path.exists("hosts"):
        replace_hosts_file("hosts")
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    else:
        import shop_admin

        shop_admin.main()
