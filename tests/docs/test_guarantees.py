"""Each guarantee in GUARANTEES.md has tests that would fail if it were false.

The tests below check that the list is complete and current: it covers every section, quotes the
page exactly, and names tests that exist and that the gate runs.
"""

import ast
import re
from pathlib import Path

import pytest

TESTS = Path(__file__).resolve().parents[1]
PAGE = TESTS.parent / "docs/library/GUARANTEES.md"

GUARANTEES = {
    "A group answers calls while a minority is down": {
        "It then answers calls": [
            "consensus/hosting/test_processes killed_leaders_lose_nothing",
            "consensus/client/test_failover the_loss_of_the_leader_is_not_noticed",
            "consensus/engines/native/test_backlog a_full_follower_stops_no_group_and_catches_up",
        ],
        "until the third member returns": [
            "consensus/services/failures/test_errors the_group_waits_for_a_member_that_is_down",
        ],
        "An overloaded member rejects calls": [
            "consensus/calls/test_overload the_group_works_for_callers_that_still_wait",
        ],
        "its quorum needs a member that is slow": [
            "chaos/sim/test_slow_voters the_group_stops_if_a_slow_voter_counts",
            "consensus/hosting/test_descriptors a_stop_ends_the_waiting_of_its_own_member_only",
        ],
        "Without a quorum, the only calls that succeed": [
            "consensus/test_promises a_member_without_a_quorum_answers_only_serializable_queries",
        ],
    },
    "Acknowledged commands are durable": {
        "its effect survives crashes": [
            "consensus/hosting/test_processes all_killed_at_once_lose_nothing",
            "consensus/hosting/test_processes killed_leaders_lose_nothing",
        ],
        "a power failure on all members": [
            "lifecycle/test_group_operations a_count_survives_the_life_of_a_group",
            "consensus/engines/native/test_recovery "
            "entries_are_synced_before_they_are_acknowledged",
        ],
        "membership changes, member rebuilds and upgrades": [
            "consensus/engines/native/test_membership changes_of_members_under_load",
            "consensus/hosting/start/test_recovery a_rebuild_replaces_a_wrong_state",
            "consensus/services/failures/test_errors "
            "the_only_member_that_has_applied_a_command_is_not_rebuilt",
            "upgrade/test_rolling_replicas no_call_is_lost",
        ],
        "Every linearizable backup started afterwards contains it": [
            "consensus/hosting/test_backup a_client_saves_all_acknowledged_commands_under_load",
        ],
    },
    "A call is applied at most once": {
        "applied exactly once, even if the proxy had to retry": [
            "consensus/client/test_failover a_lost_response_is_fetched_again",
            "consensus/client/test_failover the_loss_of_the_leader_is_not_noticed",
            "consensus/calls/test_metadata a_retry_with_other_metadata_gets_the_first_result",
            "consensus/hosting/test_descriptors "
            "a_command_that_needs_a_temporary_file_waits_and_is_applied_once",
        ],
        "within its retention limits": [
            "consensus/services/deduplication/test_records "
            "no_call_applies_twice_while_records_are_evicted",
            "consensus/services/deduplication/test_idle_callers "
            "no_delayed_or_repeated_attempt_is_applied_twice",
            "consensus/services/deduplication/test_records "
            "a_dropped_result_is_unknown_and_the_call_is_not_applied_again",
        ],
        "lasts at least ten minutes": [
            "consensus/services/deduplication/test_digests "
            "every_key_of_the_last_ten_minutes_is_known_and_no_new_one_is_rejected",
            "consensus/services/deduplication/test_digests "
            "a_group_with_too_many_keys_rejects_new_ones_until_old_ones_expire",
        ],
        "raises IdempotencyKeyReused": [
            "consensus/services/deduplication/test_records "
            "a_repetition_raises_the_original_exception",
        ],
        "even if another command has called it": [
            "consensus/machines/undo/test_generated a_failed_command_leaves_no_trace",
        ],
        "Only a command with atomic=False keeps its changes": [
            "consensus/test_promises an_exception_discards_the_events_and_the_changes",
        ],
        "Its events and timer changes are always discarded": [
            "consensus/test_promises an_exception_discards_the_events_and_the_changes",
            "consensus/services/time/test_timers "
            "timers_run_once_through_restarts_failovers_and_a_restore",
        ],
    },
    "Reported outcomes are accurate": {
        "it was not applied and never will be": [
            "consensus/node/test_flow_faults a_history_of_calls_and_faults",
            "consensus/calls/test_overload the_group_works_for_callers_that_still_wait",
            "consensus/calls/test_dispatcher "
            "a_rejected_retry_does_not_hide_an_attempt_that_may_have_been_applied",
        ],
        "once its transaction has committed": [
            "statemachines/sqlite/dbapi/test_failover "
            "each_commit_is_applied_once_while_members_restart",
        ],
        "A statement that fails has no effect": [
            "statemachines/sqlite/store/test_statements "
            "a_batch_is_atomic_and_parameters_are_checked",
        ],
        "as with OR FAIL": [
            "statemachines/sqlite/dbapi/test_connections "
            "or_fail_keeps_earlier_rows_after_the_activation",
        ],
        "it raises an exception that says so": [
            "consensus/client/test_failover a_call_that_may_be_applied_never_counts_as_dropped",
            "statemachines/sqlite/dbapi/test_failover "
            "a_commit_without_an_answer_is_not_reported_as_failed",
        ],
        "does not accept an option and then ignore it": [
            "consensus/calls/test_contract arguments_and_options_are_checked",
            "statemachines/sqlite/store/test_pragmas "
            "only_the_present_value_of_a_dangerous_pragma_is_accepted",
        ],
    },
    "Queries see all acknowledged commands": {
        "Commands are linearizable, and so are queries by default": [
            "consensus/hosting/test_processes "
            "a_paused_leader_is_replaced_and_answers_nothing_stale",
            "consensus/test_promises a_member_without_a_quorum_answers_only_serializable_queries",
            "lifecycle/test_histories a_random_history",
        ],
        "A slow query is run only once": [
            "consensus/calls/test_slow_calls "
            "a_long_query_runs_once_while_its_group_and_its_client_go_on",
        ],
        "come from the same database state": [
            "statemachines/sqlite/transactions/test_parts "
            "a_cursor_holds_one_part_and_sees_no_later_write",
            "statemachines/sqlite/transactions/test_parts "
            "a_cursor_survives_the_member_from_which_it_reads",
        ],
        "the cursor raises an exception": [
            "statemachines/sqlite/transactions/test_parts "
            "a_cursor_raises_for_good_if_its_rows_have_changed",
        ],
    },
    "A program that starts can use its stored data": {
        "It rejects code that would halt on that data": [
            "refactorings/test_matrix stored_values_keep_their_meaning_or_the_start_is_refused",
            "consensus/hosting/deployment/test_compatibility "
            "a_pending_timer_must_match_its_command",
        ],
        "A rejection leaves the data directory unchanged": [
            "consensus/hosting/deployment/test_compatibility a_renamed_field_needs_a_declaration",
            "consensus/hosting/deployment/test_compatibility a_refused_restore_writes_nothing",
        ],
        "do not prevent the member from starting": [
            "consensus/hosting/deployment/test_compatibility another_type_of_a_field_is_a_warning",
        ],
        "restarts with the code that it ran last": [
            "consensus/test_promises "
            "a_member_restarts_with_its_last_code_despite_an_incompatibility",
        ],
        "has no description of the code that wrote it": [
            "consensus/hosting/deployment/test_compatibility "
            "data_without_a_description_get_a_warning",
        ],
        "it may bring back a dropped field": [
            "consensus/hosting/deployment/test_compatibility "
            "a_dropped_field_is_no_rename_and_can_return",
            "consensus/hosting/deployment/test_verdicts "
            "only_a_rollback_may_use_a_dropped_name_again",
        ],
    },
    "One program applies each command": {
        "either the old code or the new code, never by both": [
            "consensus/deployment/switch/test_command "
            "no_call_fails_and_each_has_the_effect_of_one_program",
        ],
        "it does not change any data": [
            "lifecycle/switches/test_switches a_failed_release_changes_nothing",
        ],
        "no data is lost, but commands wait": [
            "lifecycle/rollouts/test_rollouts the_rules_prevent_a_loss_and_an_outage",
            "consensus/deployment/rollout/test_lagging_voter "
            "the_status_asks_for_the_previous_release_after_a_crash",
        ],
    },
    "Watches and events stay in order": {
        "never yields an older result after a newer one": [
            "consensus/test_promises streams_do_not_go_back_on_a_member_that_is_behind",
        ],
        "in order, without gaps or duplicates": [
            "consensus/calls/test_contract events_arrive_in_order_and_can_be_resumed",
            "consensus/test_promises streams_do_not_go_back_on_a_member_that_is_behind",
        ],
        "Both continue across elections and outages": [
            "consensus/client/test_failover the_loss_of_the_leader_is_not_noticed",
        ],
        "misses events that it cannot decode": [
            "consensus/calls/test_watches events_of_unknown_classes_are_skipped",
        ],
        "watches go back to the recovered state": [
            "consensus/calls/test_streams streams_notice_that_the_group_was_restored",
        ],
        "Event positions are not reused": [
            "statemachines/test_restored_numbers "
            "subscribers_resume_or_are_told_after_two_restores_under_load",
            "statemachines/test_restored_numbers "
            "a_subscriber_misses_nothing_after_a_recovery_from_a_deposed_leader",
        ],
        "gets EventsCompacted": [
            "consensus/calls/test_streams a_subscriber_that_falls_behind_the_history_is_told",
        ],
        "receives each event at least once": [
            "statemachines/test_subscribers an_unfinished_event_is_delivered_again_after_a_restart",
        ],
        "It skips an event only if": [
            "statemachines/test_subscriber_positions "
            "a_consumer_skips_only_what_is_certainly_not_its_event",
            "statemachines/test_subscribers unconsumed_events_are_kept_and_their_loss_is_reported",
            "consensus/hosting/deployment/test_remedies "
            "a_consumer_passes_over_the_events_of_a_dropped_class",
        ],
    },
    "A lock has one holder": {
        "nobody else in the same group holds it": [
            "lifecycle/test_clocks a_lock_has_one_holder_whatever_the_wall_clocks_do",
        ],
        "As long as your lock does not report lost": [
            "statemachines/test_recipes grants_are_renewed_until_the_group_is_unreachable",
            "statemachines/test_recipes a_paused_process_knows_at_once_that_it_has_lost_the_lock",
            "statemachines/test_long_commands "
            "a_renewal_that_is_committed_after_the_end_of_the_grant_does_not_count",
        ],
        "send the lock's fencing token": [
            "statemachines/test_recipes holders_take_turns_with_growing_tokens",
            "statemachines/test_locks tokens_grow_after_a_lock_was_free_and_after_a_restart",
        ],
        "Tokens keep growing after a restore": [
            "statemachines/test_restored_numbers tokens_grow_across_two_restores_of_one_backup",
            "statemachines/test_restored_numbers "
            "numbers_jump_when_a_member_that_was_behind_forces_a_new_cluster",
        ],
        "only at its next renewal": [
            "statemachines/test_waiting "
            "a_holder_from_before_a_restore_does_not_affect_the_new_holder",
        ],
    },
    "A timer runs once": {
        "survives restarts and elections": [
            "consensus/services/time/test_timers "
            "timers_run_once_through_restarts_failovers_and_a_restore",
        ],
        "does not make up the runs that it missed": [
            "consensus/services/time/test_timers "
            "a_late_periodic_timer_runs_once_and_keeps_its_rhythm",
        ],
        "whose command fails is": [
            "consensus/services/time/test_kept_timers each_switch_retries_it_once",
            "consensus/services/time/test_kept_timers "
            "members_agree_through_crashes_rebuilds_and_a_restore",
        ],
        "is cancelled if a failure vote": [
            "consensus/services/time/test_time "
            "a_periodic_timer_ends_on_all_members_when_its_command_fails_by_a_vote",
        ],
        "if a majority of the wall clocks is ahead": [
            "consensus/services/time/test_time "
            "dates_follow_a_majority_forward_and_go_back_only_on_request",
        ],
        "by up to 1 % of its delay": [
            "consensus/runtime/test_steady_clock a_jump_is_approached_slowly",
        ],
    },
    "A pushed job exists if its command is kept": {
        "enters its queue exactly once": [
            "chaos/workloads/test_pushed_jobs each_kept_command_has_one_job_under_faults",
            "consensus/services/time/test_jobs waiting_jobs_survive_crashes_a_switch_and_a_restore",
        ],
        "that is undone has no job": [
            "consensus/services/time/test_jobs only_kept_commands_have_jobs",
        ],
        "the job waits": ["consensus/services/time/test_jobs jobs_wait_in_order_for_a_full_queue"],
        "Only an operator": [
            "consensus/services/time/test_jobs a_job_whose_delivery_fails_is_kept_for_an_operator",
            "consensus/services/time/test_jobs only_an_operator_drops_a_queue_with_its_jobs",
        ],
    },
    "An exception reaches the caller": {
        "the caller receives it and the members keep running": [
            "consensus/hosting/test_processes exception_in_a_command_fails_only_its_caller",
        ],
        "some errors halt a member": [
            "consensus/machines/outcomes/test_results member_specific_exception_halts_the_member",
        ],
        "succeeds on a learner": [
            "consensus/services/failures/test_skip only_a_learner_has_applied_a_command",
        ],
        "If an argument caused the error, it reaches the caller": [
            "consensus/services/failures/test_errors an_error_of_all_members_reaches_the_caller",
        ],
        "Queries never see partial changes": [
            "consensus/services/failures/test_resolver "
            "queries_are_refused_from_the_failure_until_the_verdict_is_on_disk",
            "consensus/services/failures/test_errors the_group_waits_for_a_member_that_is_down",
        ],
        "saves the decision to disk": [
            "consensus/services/failures/test_resolver "
            "queries_are_refused_from_the_failure_until_the_verdict_is_on_disk",
            "consensus/services/failures/test_errors "
            "a_failed_command_stays_failed_in_a_replay_with_more_memory",
        ],
    },
    "Corrupted data is repaired from other members": {
        "Every log record and snapshot has a checksum": [
            "consensus/engines/native/test_repair every_damaged_page_is_detected",
            "consensus/storage/test_snapshots every_flipped_bit_is_detected",
        ],
        "it fetches the data from the other members": [
            "consensus/engines/native/test_repair damaged_follower_is_repaired_by_a_running_group",
            "consensus/engines/native/test_repair damaged_leader_is_repaired_by_a_running_group",
            "consensus/services/failures/test_damage "
            "a_member_that_has_lost_a_state_does_not_replay_its_log",
        ],
        "deletes none before its replacement has arrived": [
            "file_faults/test_file_faults no_intact_file_is_deleted_and_changed_bytes_are_repaired",
        ],
        "The member stops without discarding anything": [
            "file_faults/test_file_faults a_sample_of_all_files_and_faults",
            "drills/test_members_files no_member_may_open_its_snapshots",
            "drills/test_members_files a_block_of_one_disk_stays_unreadable",
        ],
        "keeps its log and its vote": [
            "consensus/engines/native/test_state_requests "
            "a_rebuilt_member_keeps_its_vote_and_replays_nothing",
        ],
        "may rename intact files": [
            "consensus/engines/native/test_state_requests "
            "a_damaged_snapshot_does_not_hide_the_one_that_arrives",
            "consensus/storage/test_wal salvage_keeps_the_damaged_segments",
        ],
        "does not vote until it has caught up": [
            "consensus/engines/native/test_repair damaged_member_neither_votes_nor_campaigns",
        ],
        "the member does not start": [
            "consensus/engines/native/test_repair member_without_a_known_term_is_not_repaired",
        ],
        "has no other copy to repair from": [
            "consensus/engines/native/test_repair damaged_single_member_does_not_start",
        ],
    },
    "A member without the group's state does not answer": {
        "does not answer calls or report that it is ready": [
            "consensus/services/checks/test_monitor "
            "a_member_without_the_state_of_its_group_answers_no_read",
            "consensus/hosting/test_backup a_member_that_has_never_had_the_state_saves_no_backup",
            "consensus/hosting/test_replica calls_without_a_majority_end",
            "consensus/hosting/ports/test_ports a_member_without_a_majority_is_live_but_not_ready",
        ],
        "after a member loses its data directory": [
            "consensus/engines/native/test_directory_ids member_that_lost_its_data_cannot_vote",
        ],
    },
    "Operations keep a majority": {
        "if too few voters would remain available": [
            "consensus/raft/test_changes unsafe_changes_are_refused",
            "consensus/hosting/start/test_recovery a_rebuild_replaces_a_wrong_state",
        ],
        "A new member votes only after it has caught up": [
            "consensus/hosting/start/test_added_members a_member_that_never_starts_costs_no_quorum",
        ],
        "too slow to store the log does not count": [
            "chaos/sim/test_slow_voters "
            "a_removal_is_accepted_exactly_if_the_group_can_commit_afterwards",
            "drills/test_slow_members "
            "a_hung_disk_is_named_and_the_member_catches_up_after_the_repair",
        ],
        "takes concurrent operations into account": [
            "consensus/raft/test_available_members "
            "one_of_three_blocks_all_changes_but_its_own_removal",
            "consensus/test_promises a_second_rebuild_waits_for_one_that_was_only_granted",
        ],
        "turns the check off": [
            "consensus/test_promises only_the_strict_check_rejects_a_removal_that_ends_the_quorum",
        ],
    },
    "A value is stored unchanged, or reported": {
        "If an argument cannot be stored, the call is rejected": [
            "consensus/codec/test_values unsupported_values_are_refused_with_the_reason",
            "consensus/test_promises a_call_with_an_argument_that_cannot_be_stored_is_not_applied",
        ],
        "that command fails and is undone": [
            "consensus/machines/undo/test_verdict a_command_cannot_store_an_unsupported_value",
        ],
        "the member reports it, and keeps its log": [
            "consensus/services/checks/test_monitor an_unstorable_state_is_reported_in_the_status",
            "statemachines/test_subclasses "
            "the_log_is_kept_if_a_changed_collection_cannot_be_stored",
        ],
        "the member names the variable": [
            "outside_state/test_programs "
            "no_program_loses_data_silently_and_the_harmless_ones_roll_out",
            "consensus/services/checks/test_outside "
            "a_changed_variable_of_a_module_or_another_class_is_logged",
        ],
        "so that corrected code can recover the changes": [
            "consensus/services/checks/test_kept_log a_fix_recovers_the_changes",
            "consensus/services/checks/test_kept_log the_log_is_kept_only_up_to_the_limit",
        ],
        "A snapshot preserves as much of an object as copy.deepcopy does": [
            "consensus/codec/kinds/test_generated_classes a_snapshot_keeps_what_deepcopy_keeps",
        ],
    },
    "A member that differs does not answer": {
        "answers no call until its state has been replaced": [
            "consensus/services/checks/test_divergence "
            "a_member_that_differs_again_stays_out_but_votes",
            "consensus/services/checks/test_divergence "
            "a_command_in_the_log_gets_no_result_from_a_state_that_differs",
            "consensus/services/checks/test_divergence "
            "a_subscriber_gets_no_events_from_a_state_that_differs",
        ],
        "until a majority forms or you choose a member": [
            "consensus/services/checks/test_divergence "
            "without_a_majority_the_group_stops_until_a_member_is_chosen",
            "consensus/services/checks/test_divergence "
            "the_hash_of_a_missing_voter_makes_a_majority",
        ],
        "saved as a backup before it is replaced": [
            "consensus/services/checks/test_divergence "
            "a_member_that_cannot_save_its_copy_keeps_its_state",
            "drills/test_divergence the_minority_was_right_because_two_hosts_were_reverted",
        ],
        "sends its state to no other member": [
            "consensus/services/checks/test_divergence no_snapshot_turns_a_split_into_a_majority",
            "consensus/services/checks/test_divergence "
            "a_rolling_restart_never_takes_the_state_that_differs",
        ],
        "Members with equal states never stop": [
            "consensus/services/checks/test_divergence_verdicts "
            "only_a_confirmed_difference_stops_a_voter",
            "consensus/services/checks/test_divergence "
            "an_attribute_that_no_command_uses_is_only_reported",
        ],
        "compare their states": [
            "consensus/services/checks/test_monitor "
            "the_member_machine_and_attribute_are_named_until_the_member_is_rebuilt",
        ],
        "replaying its log has changed the state": [
            "drills/test_states the_only_member_replays_its_log_with_another_setting",
        ],
        "the code of their commands": [
            "consensus/deployment/test_other_code one_warning_for_a_member_advises_a_switch",
        ],
        "suspend the comparison": [
            "consensus/services/checks/test_monitor a_new_field_of_a_record_is_no_difference",
        ],
    },
}
"""For each section, phrases that state a guarantee or an exception, and the tests of each.

A test is written as its module and its name without ``test_``.
"""


def sections():
    """Return the text of each section that states a guarantee, on one line and without markup."""
    text = re.sub(r"\]\([^)]*\)|[\[*`]", "", PAGE.read_text(encoding="utf-8"))
    parts = (part.split("\n", 1) for part in text.split("\n## ")[1:])
    return {title: " ".join(body.split()) for title, body in parts if title != "Assumptions"}


def runs(test):
    """Return whether a test exists, and is not marked as skipped or as expected to fail."""
    module, name = test.split()
    tree = ast.parse((TESTS / f"{module}.py").read_text(encoding="utf-8"))
    return any(
        isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and node.name == f"test_{name}"
        and not any(
            re.search(r"mark\.(skip|xfail)\b", ast.unparse(each)) for each in node.decorator_list
        )
        for node in tree.body
    )


def test_each_section_is_listed():
    assert list(GUARANTEES) == list(sections())


@pytest.mark.parametrize("title", GUARANTEES)
def test_the_page_states_the_guarantee_and_its_tests_run(title):
    statements = GUARANTEES[title]
    assert statements and all(statements.values())
    assert [phrase for phrase in statements if phrase not in sections()[title]] == []
    assert [test for tests in statements.values() for test in tests if not runs(test)] == []


def test_a_missing_test_is_found():
    assert runs("docs/test_guarantees a_missing_test_is_found")
    assert not runs("docs/test_guarantees a_missing_test")
