"""Additional building blocks for custom engines and for state machines with their own storage.

``statemachines.sqlite`` is an example: apart from a few helpers that ``setup.cfg`` lists, it
imports only ``consensus``, its errors and this module.
"""

from typing import TYPE_CHECKING

from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from consensus.backup.file import BackupInfo as BackupInfo
    from consensus.backup.file import BackupWriter as BackupWriter
    from consensus.backup.file import encode_backup as encode_backup
    from consensus.backup.file import open_backup as open_backup
    from consensus.calls.changes import ResultChange as ResultChange
    from consensus.calls.proxies import channel_of as channel_of
    from consensus.calls.proxies import client_proxy as client_proxy
    from consensus.engine import TransferControl as TransferControl
    from consensus.machines.commands.versions import logged_migration as logged_migration
    from consensus.machines.durable_machine import DurableMethodMachine as DurableMethodMachine
    from consensus.machines.outcomes.exceptions import RolledBack as RolledBack
    from consensus.machines.outcomes.exceptions import hidden_failure as hidden_failure
    from consensus.machines.running import timer_savepoint as timer_savepoint
    from consensus.machines.short_calls import NeedsThread as NeedsThread
    from consensus.machines.short_calls import attempt_deadline_s as attempt_deadline_s
    from consensus.machines.signatures.encoding import encode_call as encode_call
    from consensus.machines.signatures.sizes import command_bytes_max as command_bytes_max
    from consensus.machines.signatures.sizes import in_utf8 as in_utf8
    from consensus.machines.state.frames import FileSnapshot as FileSnapshot
    from consensus.machines.state.pages import StoredTable as StoredTable
    from consensus.runtime.concurrency.exits import (
        call_after_exit_handlers as call_after_exit_handlers,
    )
    from consensus.runtime.concurrency.threads import Flag as Flag
    from consensus.runtime.concurrency.threads import start_thread as start_thread
    from consensus.runtime.concurrency.threads import unpatched as unpatched
    from consensus.runtime.stats import Durations as Durations
    from consensus.runtime.stats import EngineStats as EngineStats
    from consensus.runtime.stats import PeerTraffic as PeerTraffic
    from consensus.runtime.system.forksafety import call_in_children as call_in_children
    from consensus.services.snapshots import machine_states as machine_states
    from consensus.statemachine import SNAPSHOT_CHUNK_BYTES_MAX as SNAPSHOT_CHUNK_BYTES_MAX
    from consensus.statemachine import Hashes as Hashes
    from consensus.statemachine import Step as Step
    from consensus.statemachine import Steps as Steps
    from consensus.statemachine import run_steps as run_steps
    from consensus.storage.durable import sync_data as sync_data
    from consensus.storage.durable import sync_directory as sync_directory
    from consensus.storage.durable import sync_file as sync_file

_SOURCES = {
    "consensus.backup.file": "BackupInfo BackupWriter encode_backup open_backup",
    "consensus.calls.changes": "ResultChange",
    "consensus.calls.proxies": "channel_of client_proxy",
    "consensus.engine": "TransferControl",
    "consensus.services.snapshots": "machine_states",
    "consensus.machines.signatures.encoding": "encode_call",
    "consensus.machines.signatures.sizes": "command_bytes_max in_utf8",
    "consensus.machines.commands.versions": "logged_migration",
    "consensus.machines.durable_machine": "DurableMethodMachine",
    "consensus.machines.outcomes.exceptions": "RolledBack hidden_failure",
    "consensus.machines.running": "timer_savepoint",
    "consensus.machines.short_calls": "NeedsThread attempt_deadline_s",
    "consensus.machines.state.frames": "FileSnapshot",
    "consensus.machines.state.pages": "StoredTable",
    "consensus.runtime.concurrency.exits": "call_after_exit_handlers",
    "consensus.runtime.concurrency.threads": "Flag start_thread unpatched",
    "consensus.runtime.stats": "Durations EngineStats PeerTraffic",
    "consensus.runtime.system.forksafety": "call_in_children",
    "consensus.statemachine": "SNAPSHOT_CHUNK_BYTES_MAX Hashes Step Steps run_steps",
    "consensus.storage.durable": "sync_data sync_directory sync_file",
}

export_lazily(__name__, _SOURCES)
