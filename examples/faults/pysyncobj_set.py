"""A set on PySyncObj with an HTTP API: ``python pysyncobj_set.py HTTP_ADDRESS ADDRESS PEER...``."""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from pysyncobj import SyncObj, SyncObjConf, SyncObjException
from pysyncobj.batteries import ReplSet


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/role":
            leader = node.getStatus()["leader"]
            self.answer(200, leader and ("leader" if leader == node.selfNode else "follower"))
        else:
            self.answer(200, list(elements.rawData()))

    def do_POST(self):
        try:
            self.answer(200, elements.add(self.path[1:], sync=True, timeout=3))
        except SyncObjException as error:  # after a timeout, the element may still be added
            self.answer(504, error.errorCode)

    def answer(self, status, value):
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


if __name__ == "__main__":
    http_address, address, *peers = sys.argv[1:]
    elements = ReplSet()
    node = SyncObj(address, peers, SyncObjConf(connectionRetryTime=0.5), consumers=[elements])
    host, port = http_address.split(":")
    ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
