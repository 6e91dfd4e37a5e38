"""Runs a program of the product on a host: ``NAMESPACE create ...`` or ``NAMESPACE serve ...``."""

import ctypes
import json
import sys
from functools import partial

from consensus import Replica


def enter(namespace):
    """Unlike ``nsenter``, this lets the tests fork the program from a warm parent."""
    with open(namespace) as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0):
            raise OSError(ctypes.get_errno(), f"cannot enter {namespace}")


def serve(web_socket, options):
    """``options`` are what the guide tells a vendor to add to the call of ``Replica.open``."""
    import uvicorn

    Replica.open = partial(Replica.open, **json.loads(options))
    uvicorn.run("shop_server:app", uds=web_socket, access_log=False, timeout_graceful_shutdown=5)


if __name__ == "__main__":
    enter(sys.argv.pop(1))
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    else:
        import shop_admin

        shop_admin.main()
