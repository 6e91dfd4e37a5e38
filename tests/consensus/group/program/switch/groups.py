"""Restarts and calls the members of a ``ReplicaGroup`` during a switch."""

from tests.consensus.group.program.switch.programs import in_memory


def shop_of(group, member=""):
    return group.proxy(in_memory("", 0), member=member)


def redeploy(group, machine, *names, crash=False):
    group.stop(*names, crash=crash)
    group.start(*names, machines=(machine,), wait=False)
