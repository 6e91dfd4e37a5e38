"""Kills or restarts a member for a test program: servers.py kill|start ADDRESS 0|1|2.

ADDRESS is where ``tests.clients`` listens; each program receives it as ``--servers``.
"""

import socket
import sys

verb, address, member = sys.argv[1:]
host, _, port = address.partition(":")
with socket.create_connection((host, int(port)), timeout=60) as control:
    control.sendall(f"{verb} {member}\n".encode())
    answer = control.makefile().readline().strip()
if answer != "done":
    sys.exit(answer or "no answer")
