"""A member of any release from 0.9 on, which runs until its input ends.

Usage: ``metadata_program.py DIRECTORY CLIENT_ADDRESS OWN MEMBERS...``
"""

import sys

from consensus import MethodMachine, Replica, command, context, query


class Files(MethodMachine):
    def __init__(self):
        self.papers = []

    @command
    def file(self, paper) -> int:
        self.papers.append(paper)
        return len(self.papers)

    @command
    def sign(self) -> None:
        self.papers.append(context.metadata())

    @query
    def read(self) -> list:
        return self.papers


if __name__ == "__main__":
    directory, client_address, own, *members = sys.argv[1:]
    replica = Replica(own, members, directory, client_address=client_address)
    replica.replicate(Files())
    with replica:
        print("started", flush=True)
        sys.stdin.read()
