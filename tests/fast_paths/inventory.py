"""The fast paths, each with a function that only this path calls."""

import sys
import threading
from pathlib import Path

WITH_INTERNALS = {
    "iterated.py:_Items.__iter__",
    "idle_rows.py:IdleRows._is_exact",
    "sharing.py:may_be_shared",
}
"""These rely on bytecode or reference counts."""
FAST_PATHS = WITH_INTERNALS | {
    "added_fields.py:_insertions_into",
    "children.py:_select",
    "columns.py:values_of",
    "copying.py:_can_freeze",
    "encoding.py:_scan_large",
    "fields.py:FieldReader._has_exact_text",
    "fields.py:FieldReader._part",
    "large.py:submit",
    "lookups.py:_deserves_index",
    "nodes.py:RecordBatch.nodes",
    "pieces.py:decoder_for",
    "pieces.py:joined_text",
    "prepared.py:PreparedCommand.complete",
    "readers.py:_enum_reader",
    "readers.py:_record_reader",
    "rows.py:RowGroup.of_texts",
    "signatures.py:MethodTable._prepare_unread",
    "standard.py:conversion_writer",
    "standard.py:enum_writer",
    "standard.py:write_datetime",
    "standard.py:write_uuid",
    "templates.py:_template_of",
    "views.py:_text_of",
    "walk.py:Walk.search_shared",
    "attribute_state.py:AttributeState._freeze_later",
    "database.py:Database.quick_query",
    "short_calls.py:ShortCalls.attempt",
    "table_watches.py:_Watches.sleep",
}


def trace_calls():
    """Return a function that returns the fast paths that any thread has taken since now."""
    called = {}

    def note(frame, event, argument):
        called[id(frame.f_code)] = frame.f_code

    def taken():
        names = {f"{Path(it.co_filename).name}:{it.co_qualname}" for it in [*called.values()]}
        return sorted(FAST_PATHS & names)

    threading.settrace(note)
    sys.settrace(note)
    return taken
