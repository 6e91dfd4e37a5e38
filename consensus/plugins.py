"""Additional building blocks for custom engines and for state machines with their own storage.

``statemachines.sqlite`` is an example: apart from a few helpers that ``setup.cfg`` lists, it
imports only ``consensus``, its errors and this module.
"""

from typing import TYPE_CHECKING

from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from consensus.backup.file import BackupInfo, BackupWriter, encode_backup, open_backup
    from consensus.calls.changes import ResultChange
    from consensus.calls.proxies import channel_of, client_proxy
    from consensus.engine import TransferControl
    from consensus.group.snapshots import machine_states
    from consensus.machines.calls.encoding import encode_call
    from consensus.machines.calls.sizes import command_bytes_max, in_utf8
    from consensus.machines.commands.versions import logged_migration
    from consensus.machines.durable_machine import DurableMethodMachine
    from consensus.machines.outcomes.exceptions import RolledBack, hidden_failure
    from consensus.machines.running import timer_savepoint
    from consensus.machines.short_calls import NeedsThread, attempt_deadline_s
    from consensus.machines.state.frames import FileSnapshot
    from consensus.machines.state.pages import StoredTable
    from consensus.runtime.concurrency.exits import call_after_exit_handlers
    from consensus.runtime.concurrency.threads import Flag, start_thread, unpatched
    from consensus.runtime.stats import Durations, EngineStats, PeerTraffic
    from consensus.runtime.system.forksafety import call_in_children
    from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX, Hashes, Step, Steps, run_steps
    from consensus.storage.durable import sync_data, sync_directory, sync_file

__all__ = [
    "SNAPSHOT_CHUNK_BYTES_MAX",
    "BackupInfo",
    "BackupWriter",
    "DurableMethodMachine",
    "Durations",
    "EngineStats",
    "FileSnapshot",
    "Flag",
    "Hashes",
    "NeedsThread",
    "PeerTraffic",
    "ResultChange",
    "RolledBack",
    "Step",
    "Steps",
    "StoredTable",
    "TransferControl",
    "attempt_deadline_s",
    "call_after_exit_handlers",
    "call_in_children",
    "channel_of",
    "client_proxy",
    "command_bytes_max",
    "encode_backup",
    "encode_call",
    "hidden_failure",
    "in_utf8",
    "logged_migration",
    "machine_states",
    "open_backup",
    "run_steps",
    "start_thread",
    "sync_data",
    "sync_directory",
    "sync_file",
    "timer_savepoint",
    "unpatched",
]

export_lazily(__name__)
