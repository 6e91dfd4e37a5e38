"""A name server for a process that has its own network and mount namespaces."""

import os
import socket
import struct
import subprocess
import threading

FILES = {
    "resolv.conf": "nameserver 127.0.0.1\noptions timeout:10 attempts:1\n",
    "nsswitch.conf": "hosts: files dns\n",
    "hosts": "127.0.0.1 localhost\n",
}
_TYPE_A = b"\0\1"


def in_namespaces(*command):
    """Return a command line whose process may create a ``NameServer``."""
    outer = f"OUTER_MOUNTS={os.readlink('/proc/self/ns/mnt')}"
    return ["unshare", "--net", "--mount", "--propagation=private", "env", outer, *command]


class NameServer:
    """Answers for all names after ``delay_s``, or not at all while that is None.

    Attributes:
        addresses: the IPv4 address of each name. The default is 127.0.0.1.
    """

    def __init__(self, directory):
        assert os.environ["OUTER_MOUNTS"] != os.readlink("/proc/self/ns/mnt")
        self.delay_s = 0.0
        self.addresses = {}
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        for name, text in FILES.items():
            (directory / name).write_text(text)
            subprocess.run(["mount", "--bind", directory / name, f"/etc/{name}"], check=True)
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind(("127.0.0.1", 53))
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while True:
            query, client = self._socket.recvfrom(4096)
            if (delay_s := self.delay_s) is not None:
                timer = threading.Timer(delay_s, self._socket.sendto, [self._answer(query), client])
                timer.start()

    def _answer(self, query):
        labels, end = [], 12
        while length := query[end]:
            labels.append(query[end + 1 : end + 1 + length].decode())
            end += 1 + length
        record = b""
        if query[end + 1 : end + 3] == _TYPE_A:
            address = socket.inet_aton(self.addresses.get(".".join(labels), "127.0.0.1"))
            record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + address
        header = query[:2] + struct.pack("!HHHHH", 0x8180, 1, bool(record), 0, 0)
        return header + query[12 : end + 5] + record
