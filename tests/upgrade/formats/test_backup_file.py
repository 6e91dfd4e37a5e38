"""A backup of format 1, and a ``host.json``, as release 0.2.0 wrote them.

``python -m tests.upgrade.formats.test_backup_file FILE`` writes such a backup with this release.
"""

import sys
import tempfile
from pathlib import Path

from consensus import MethodMachine, Replica, command, context, events, with_options
from consensus.launcher.ports import free_addresses
from consensus.storage.host_record import HostRecord
from statemachines import Counter

SAMPLE = Path(__file__).parents[1] / "stored" / "machines-1.backup"
RECORD = """{"addresses": {"a": "h:2"}, "moved": {"a": "h:2"}, "joining": {"b": "h:1"},
"forced": true, "recovered": true}"""


class Tags(MethodMachine):
    def __init__(self):
        self.tags = set()

    @command
    def add(self, tag: bytes) -> int:
        self.tags.add(tag)
        context.emit(tag)
        return len(self.tags)


def create(directory, **options):
    replica = Replica(*free_addresses(1), directory=directory, **options)
    return replica, replica.replicate(Tags()), replica.replicate(Counter(), "visits")


def test_the_sample_has_states_events_and_idempotency_keys(tmp_path):
    replica, tags, visits = create(tmp_path, restore=SAMPLE)
    with replica, events(tags, after=0) as emitted:
        assert (tags.add(b"new"), visits.add(1)) == (2, 43)
        assert with_options(visits, idempotency_key="first").add(42) == 42
        assert [emitted.get(30).value for _ in range(2)] == [b"old", b"new"]


def test_the_record_of_the_last_start_is_read(tmp_path):
    (tmp_path / "host.json").write_text(RECORD)
    assert HostRecord.read(tmp_path) == HostRecord(
        {"a": "h:2"}, {"a": "h:2"}, {"b": "h:1"}, True, True
    )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as data:
        member, tags, visits = create(data)
        with member:
            tags.add(b"old")
            with_options(visits, idempotency_key="first").add(42)
            member.backup(sys.argv[1])
