"""Deleted attributes and snapshots."""

from consensus.syncobj import SyncObjConsumer, replicated
from tests.consensus.syncobj.nodes import SYNC, Items, compact


class Setup:
    def __init__(self, *args):
        super().__init__(*args)
        self.deleted = self.replaced = "initial"


def finish_setup(target):
    del target.deleted, target.replaced
    target.replaced = "new"


class Root(Setup, Items):
    @replicated
    def finish(self):
        finish_setup(self)


class Consumer(Setup, SyncObjConsumer):
    @replicated
    def finish(self):
        finish_setup(self)


class NewerRoot(Root):
    def __init__(self, *args):
        super().__init__(*args)
        self.added = "default"


def test_a_deleted_attribute_stays_deleted_and_an_added_one_keeps_its_default(nodes):
    root = nodes.start(0, kind=Root, consumers=[consumer := Consumer()])
    root.finish(**SYNC)
    consumer.finish(**SYNC)
    compact(root)
    nodes.stop()
    root = nodes.start(0, kind=NewerRoot, consumers=[consumer := Consumer()])
    root.add("after", **SYNC)
    for each in (root, consumer):
        assert not hasattr(each, "deleted") and each.replaced == "new"
    assert root.added == "default"
