"""Runs a program of the product on a host: ``NAMESPACE create ...`` or ``NAMESPACE serve ...``."""

import ctypes
import json
import os
import sys
from functools import partial

from consensus import Replica


def enter(namespace):
    """Unlike ``nsenter``, this lets the tests fork the program from a warm parent."""
    with open(namespace) as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0):
            raise OSError(ctypes.get_errno(), f"cannot enter {namespace}")


def serve(web_socket, options):
    """``options`` are for ``Replica.open``. Customers set the addresses, and vendors the rest."""
    import uvicorn

    options = json.loads(options)
    os.environ["SHOP_ADDRESS"] = options.pop("address", "")
    os.environ["SHOP_MEMBERS"] = json.dumps(options.pop("members", {}))
    open_replica = partial(Replica.open, **options)

    def open_without_uploads(*arguments, backup_upload, **named):
        """Some hosts run a release that has no ``backup_upload``."""
        assert backup_upload is None
        return open_replica(*arguments, **named)

    Replica.open = open_without_uploads
    uvicorn.run("shop_server:app", uds=web_socket, access_log=False, timeout_graceful_shutdown=5)


if __name__ == "__main__":
    enter(sys.argv.pop(1))
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    else:
        import shop_admin

        shop_admin.main()
