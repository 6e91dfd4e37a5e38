"""For each old branch, the probe or the test that notices when the branch is lost.

A new entry of ``behaviours.py`` needs a line here. Prefer a command in ``probes``, because a real
release has then produced the expected result. Name a test if the log of a single member cannot
show the difference. That test must pin the old result, and pass with the old branch.

This module is also a plugin of pytest, which inverts these tests: each runs without its branch,
and passes only if it fails.
"""

import contextlib
from typing import NamedTuple

import pytest

from consensus.codec import tags
from consensus.codec.state import completion
from consensus.codec.values import ValueCodec
from consensus.machines.commands.runner import CommandRunner
from consensus.machines.commands.versions import Versions
from consensus.machines.signatures.signatures import MethodTable
from consensus.runtime import behaviours
from consensus.runtime.behaviours import Behaviour
from tests.mutation import Mutant

PROBES = {
    "SHARED_OBJECTS_IN_ROWS": "shared_list",
    "ENUM_CLASSES_IN_KEYS": "equal_enums",
    "CHECKED_KEY_LIMITS": "limit_of_other_type",
    "FIELDS_IN_DECLARED_ORDER": "order_of_fields",
    "COMPLETE_OBJECT_CONTENT": "slot_of_exception",
    "DEFAULTDICT_OF_TABLES": "store_tables",
    "EXTENDED_TIMER_API": "timer_unless_pending",
    "SQL_UNDONE_RETURNING": "unreadable_returning",
    "SQL_OR_FAIL": "rows_after_or_fail",
    "SQL_LOGGED_PRAGMAS": "refused_pragma",
    "CLASSES_OF_MODULES": "store_class_of_module",
    "NONE_IN_KEY_LIMITS": "limit_with_none",
    "TIME_ZONE_VOTES": "missing_zone",
    "HIDDEN_CLASSES": "store_aliased_class",
    "ROOT_MODEL_PRIVATE_ATTRIBUTES": "store_root_model",
    "MANAGED_FIELDS_IN_ORDER": "order_of_descriptors",
    "STORED_FRACTIONS": "store_fraction",
    "HIDDEN_ARGUMENT_TYPES": "timer_with_wrong_type",
    "CHECKED_LOOKUPS": "element_of_list",
    "EXTENDED_VIEWS": "reversed_view",
    "ISSUED_CURSORS": "page_cursor",
    "BATCHED_INDEX_BUILDS": "change_all_indexed_rows",
    "UUID7": "new_uuid7",
    "UNDO_LIKE_SNAPSHOT": "object_after_undo",
    "TUPLE_AND_FRACTION_LOOKUPS": "item_of_tuple",
    "NON_ASCII_INDEX_BUILDS": "change_all_indexed_rows",
    "VARIED_UUID7": "new_uuid7",
    "REJECTED_LOOKUP_OPERATORS": "lookup_operator",
    "COPIES_OF_LINKED_OBJECTS": "set_after_undo",
    "COMPILED_PROGRAMS": "field_of_compiled_class",
    "CALL_METADATA": "call_metadata",
    "JOB_FAILURES": "has_last_failure",
    "ATOMIC_COMMANDS": "after_half_done",
}
"""The result or state that changes in the sample of the last release without the behaviour."""


class Pin(NamedTuple):
    """A test that pins an old result: its file below ``tests``, and its name with its case."""

    file: str
    test: str

    @property
    def node_id(self):
        return f"tests/{self.file}::{self.test}"


def _own(test):
    return Pin("upgrade/replays/test_branches.py", test)


def _sql(test):
    return Pin("statemachines/sqlite/store/test_before_0_13.py", test)


PINS = {
    "ALL_SLOTS_STORED": _own("test_an_early_snapshot_without_slots_causes_a_warning"),
    "HIDDEN_HOST_ERRORS": _own("test_an_error_that_a_library_replaces_starts_no_vote"),
    "KEYED_TIMER_RUNS": _own("test_a_vote_compares_the_number_of_changes_of_timers"),
    "TIMERS_SURVIVE_SKIP": _own("test_a_skipped_run_ends_a_periodic_timer"),
    "SQL_NAMED_PARAMETERS": _own("test_python_binds_a_sequence_to_named_parameters"),
    "SQL_COUNTERS": _own("test_the_counters_of_a_logged_statement_are_ignored"),
    "COMPLETED_MODELS": _own("test_a_stored_model_gets_no_private_default"),
    "STORED_CORE_URLS": _own("test_a_url_of_pydantic_core_cannot_be_stored"),
    "CURRENT_ROW_FORMAT": _own("test_rows_of_an_earlier_format_are_converted"),
    "DEPRECATED_FIELD_DEFAULTS": Pin(
        "consensus/codec/kinds/test_library_types.py",
        "test_a_new_deprecated_field_gets_its_default_from_the_activation_on",
    ),
    "NON_ASCII_CLASS_CHANGES": _own("test_rows_of_a_class_with_a_non_ascii_name_are_converted"),
    "ROW_MIGRATIONS": _own("test_a_row_migration_has_the_values_of_its_own_release"),
    "SKIPS_DISCARD_LATER_STATES": Pin(
        "consensus/services/failures/test_resolver.py",
        "test_a_skip_before_the_activation_keeps_the_state_of_a_later_failure",
    ),
    "ROW_MIGRATIONS_WITHOUT_COPY": Pin(
        "consensus/machines/state/test_linked_objects.py",
        "test_the_previous_release_keeps_its_results[small]",
    ),
    "OWN_DISTRIBUTION": _own("test_a_class_of_another_installed_module_cannot_be_stored"),
    "CURRENT_CODE_HASHES": Pin(
        "consensus/deployment/switch/test_adoption.py",
        "test_the_code_hashes_of_earlier_releases_are_not_compared",
    ),
    "IDLE_CALLERS_FINISH": Pin(
        "consensus/services/deduplication/test_idle_callers.py",
        "test_the_last_burst_ends_after_an_hour_once_the_release_is_active[release0-False]",
    ),
    "PERIODS_INCLUDE_DOWNTIME": Pin(
        "consensus/services/time/test_downtime.py",
        "test_a_jump_postpones_a_periodic_timer_unless_it_is_downtime[before the activation]",
    ),
    "SQL_MIGRATIONS_WITHOUT_FOREIGN_KEYS": _sql("test_a_script_cannot_turn_foreign_keys_off"),
    "UNIQUE_CONSTRAINTS": Pin(
        "consensus/codec/table/test_unique.py", "test_nothing_changes_before_the_activation"
    ),
    "DEFAULT_LABELS": Pin(
        "consensus/deployment/switch/test_default_label.py",
        "test_a_group_with_a_founder_of_the_previous_release_has_no_label",
    ),
    "DIVERGENCE_STOPS_ANSWERS": Pin(
        "consensus/services/checks/test_divergence.py",
        "test_a_difference_is_only_reported_before_the_activation",
    ),
    "FAILED_TIMERS_KEPT": _own("test_a_failed_timer_ends"),
    "PUSHED_JOBS": Pin(
        "consensus/services/time/test_jobs.py", "test_a_push_fails_as_in_0_12_until_the_activation"
    ),
    "SQL_DROPS_KEEP_CHILD_ROWS": _sql("test_a_drop_deletes_child_rows"),
    "NUMBERS_JUMP_AT_RESTORE": Pin(
        "statemachines/test_restored_numbers.py", "test_numbers_do_not_jump_before_the_activation"
    ),
    "KEYS_LAST_TEN_MINUTES": Pin(
        "consensus/services/deduplication/test_digests.py",
        "test_a_key_has_no_digest_before_the_activation",
    ),
    "REUSED_KEYS_RAISE": Pin(
        "upgrade/formats/test_call_records_format.py",
        "test_a_reused_key_is_refused_before_the_activation",
    ),
    "SQL_COLLATION_ERRORS": _sql("test_a_command_can_catch_the_error_of_a_collation"),
    "SQL_REJECTS_IGNORED_SETTINGS": _sql("test_settings_are_ignored"),
    "CONVERTED_JSON": Pin(
        "consensus/hosting/ports/test_conversion.py",
        "test_the_fields_decide_until_the_activation[none]",
    ),
    "FULL_ARGUMENT_DEPTH": Pin(
        "consensus/calls/test_matching.py",
        "test_an_old_log_entry_with_the_last_two_levels_stays_refused",
    ),
    # The following branches have no entry; ``MUTANTS`` removes them.
    "completed models": _own("test_the_activation_completes_the_models_in_memory"),
    "deep values": _own("test_a_row_nests_as_deeply_as_in_release_0_5"),
    "unchecked tagged calls": Pin(
        "consensus/codec/test_values.py",
        "test_tagged_calls_that_the_first_release_logged_are_refused_as_there",
    ),
    "unchecked new arguments": Pin(
        "statemachines/test_subclasses.py",
        "test_a_logged_call_that_release_0_1_0_has_refused_is_refused_again[False]",
    ),
    "huge integers": Pin(
        "consensus/machines/signatures/test_extreme_calls.py",
        "test_a_huge_integer_that_was_logged_as_checked_is_refused[Map]",
    ),
    "overlooked migrations": _own(
        "test_a_wrapped_migration_that_release_0_8_overlooked_does_not_run"
    ),
}

MUTANTS = {
    each.name: each
    for each in [
        # The table of conversions reads this entry's release when it is imported.
        Mutant("STORED_FRACTIONS", tags.check_active, "_is_active(codec, since)", "True"),
        Mutant("completed models", completion.complete_models, "in found", "in ()"),
        Mutant(
            "deep values",
            ValueCodec.tagged_text,
            "return write_deep(value, walk)",
            "raise RecursionError",
        ),
        Mutant(
            "unchecked tagged calls", CommandRunner._resolve_logged, "call.tagged_text", "False"
        ),
        Mutant(
            "unchecked new arguments",
            CommandRunner._resolve_logged,
            "self._machine._raftyard_was_refused(method, call)",
            "False",
        ),
        Mutant("huge integers", MethodTable.resolve, "self._json_only", "False"),
        Mutant("overlooked migrations", Versions.activate, "self._is_wrapped(version)", "False"),
    ]
}


@contextlib.contextmanager
def without_branch(name):
    """Remove an old branch: apply its mutant, or else let its behaviour apply in all releases."""
    with pytest.MonkeyPatch.context() as patch:
        if name in MUTANTS:
            MUTANTS[name].apply(patch)
        else:
            # Modules have their own references to the entry, and entries of one release are equal.
            entry = getattr(behaviours, name)
            patch.setattr(Behaviour, "since", property(lambda it: (0, 0) if it is entry else it[0]))
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    (name,) = (name for name, pin in PINS.items() if pin.node_id == item.nodeid)
    with without_branch(name):
        try:
            yield
        except (Exception, pytest.fail.Exception) as error:
            print(f"without the branch of {name}: {error!r}")
            return
    pytest.fail(f"this test does not notice the loss of the old branch of {name}")
