"""Restarts the members of a ``ReplicaGroup`` as a supervisor does, with ``auto_switch``."""

from consensus import migration
from tests.consensus.deployment.switch.groups import WAIT_S, redeploy, shop_of
from tests.consensus.deployment.switch.programs import in_memory
from tests.waiting import wait_until_sync


def automatic(program):
    class Shop(program, auto_switch=True):
        pass

    return Shop


def release(number, convert=None, kind=in_memory):
    """Return the program "v<number>", whose sales have that price."""
    return automatic(kind(f"v{number}", number, convert))


def started(replica_group, program=None, **options):
    """Return a group that has sold once."""
    group = replica_group(program or release(1), **options)
    shop_of(group).sell()
    group.settle()
    return group


def wait_until_ready(group, name):
    wait_until_sync(lambda: group.replicas[name].health().ready, WAIT_S)


def roll(group, program, *names):
    """Restart each member, and wait until it is ready."""
    for name in names or group.names:
        redeploy(group, program, name)
        wait_until_ready(group, name)


def wait_for_preparation(group, name, preparation):
    replica = group.replicas[name]
    wait_until_sync(lambda: replica.report().details[name].preparation == preparation, WAIT_S)


def wait_for_label(group, name, label):
    """Wait until a member knows that the group takes commands with this label."""

    def has_label():
        report = group.replicas[name].report()
        return (report.label, report.next_label) == (label, None)

    wait_until_sync(has_label, WAIT_S)


def switch_index(group, name):
    return group.replicas[name].report().switch_index


def trial_of(group, name):
    return group.replicas[name].report().details[name].trial


def converting(number, convert):
    """Return a release whose migration calls a function."""

    class Shop(release(number), version=2):
        @migration(2)
        def call(self):
            convert()

    return Shop
