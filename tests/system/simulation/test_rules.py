"""A test whose docstring states a safety rule must fail while that rule is disabled."""

import ast
import importlib
import inspect
import itertools
from contextlib import ExitStack
from unittest.mock import patch

import pytest

from hashslot.cluster import epochs, roles
from hashslot.cluster.failover import (
    challenges,
    copies,
    data_age,
    elections,
    lease,
    lease_lengths,
    manual_failover,
    rejoining,
    replica_migration,
    restarts,
    succession,
    voting,
    write_confirmation,
)
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.operations import ClusterOperations
from hashslot.cluster.ownership import claims, handovers, transfers
from hashslot.cluster.resharding import migration
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.cluster.startup import inquiry, restoring
from hashslot.cluster.synchronous import in_sync_set, positions, shard_answers, slot_targets, sync_epochs, sync_queries
from hashslot.cluster.voters import voter_list, voter_rounds
from hashslot.gossip import verification
from hashslot.gossip.machine import Gossip
from tests.support.checked_world import CheckedWorld
from tests.support.disabling import returning, unchecked, without
from tests.support.tools import ROOT
from tests.system.simulation.shards import Shard

SAFETY_TESTS = {
    function.name: path
    for directory in ("system/simulation", "cluster")
    for path in sorted((ROOT / "tests" / directory).rglob("test_*.py"))
    for function in ast.parse(path.read_text(encoding="utf-8")).body
    if isinstance(function, ast.FunctionDef) and "Safety rule:" in (ast.get_docstring(function) or "")
}
"""The file of each simulated test that states a safety rule."""


def granting(condition, function="_denial_reason"):
    """Make voters ignore the reason for denying a vote that starts with `condition` in `function`."""
    return without(voting, function, f"if {condition}", f"if False and {condition}")


DISABLED = {
    # Elections and leases
    "test_only_one_vote_per_epoch_even_after_a_restart": [
        granting("core.last_vote_epoch >="),
        unchecked(voting, "on_vote_request"),
    ],
    "test_inherited_vote_is_not_sent_as_a_second_vote_in_its_epoch": [
        without(voting, "_has_voted_for", "last.granted_ms > 0", "True")
    ],
    "test_vote_is_denied_for_a_stale_epoch_or_claim": [returning(voting, "_stale_claim_reason", "")],
    "test_no_second_replica_of_a_primary_gets_a_vote_within_two_timeouts": [returning(voting, "_recent_vote_reason", "")],
    "test_vote_is_denied_if_the_request_names_a_different_primary": [granting("header.primary !=")],
    "test_vote_is_denied_while_the_primary_may_hold_a_lease_from_this_voter": [
        granting("not forced and now_ms", "_premature_failover_reason")
    ],
    "test_a_vote_binds_across_a_restart": [returning(voting, "block_lease", None)],
    "test_vote_binds_until_its_restarted_candidate_has_given_up_that_election": [
        without(voting, "record_lost_election", "header.current_epoch >= vote.epoch", "True")
    ],
    "test_restarted_primary_keeps_the_delay_while_its_replica_loads": [
        returning(rejoining, "_can_revalidate", True),
        returning(restarts, "_list_loading", []),
    ],
    "test_restarted_primary_yields_to_a_replica_whose_offset_still_rises": [
        returning(rejoining, "_advance_second_round", True)
    ],
    "test_promoted_replica_inherits_the_votes_of_its_primary": [returning(voting, "inherit_votes", None)],
    "test_possibly_replaced_primary_does_not_vote_in_other_shards": [granting("primary is not core.myself and")],
    "test_vote_keeps_binding_while_its_candidate_may_have_a_majority": [returning(voting, "_extend_open_votes", None)],
    "test_voter_that_missed_an_outcome_elects_no_second_majority": [granting("_could_create_second_majority")],
    "test_primary_that_missed_the_election_gets_no_lease_from_its_voter": [
        returning(voting, "_update_lease_withholding", None)
    ],
    "test_vote_is_denied_during_grace_period_if_a_live_sibling_has_a_higher_offset": [
        returning(voting, "_better_candidate_reason", "")
    ],
    "test_primary_paused_past_its_failover_acknowledges_nothing": [
        returning(lease, "is_needed", False),
        returning(write_confirmation, "is_needed", False),
    ],
    "test_partitioned_primary_loses_at_most_100_ms_of_acknowledged_writes": [
        returning(write_confirmation, "is_needed", False)
    ],
    "test_primary_that_bumped_its_epoch_unheard_does_not_win_its_shard_back": [
        without(epochs, "next_election_epoch", "2 * stride - 1", "stride")
    ],
    "test_primary_with_epochs_from_a_minority_does_not_win_its_shard_back": [
        returning(claims, "_is_returning_predecessor", False)
    ],
    "test_replaced_primary_that_reaches_only_voters_without_numbers_does_not_outbid_its_successor": [
        returning(epochs, "has_silent_replica", False)
    ],
    "test_target_takes_no_epoch_while_voters_without_numbers_may_hide_its_successor": [
        returning(epochs, "has_silent_replica", False)
    ],
    "test_lease_lasts_for_the_shorter_of_two_timeouts": [
        without(Gossip, "record_answer", "header.timeout_ms or self.timeout_ms", "self.timeout_ms")
    ],
    "test_voter_that_lowers_its_timeout_honours_the_leases_that_it_has_renewed": [
        returning(lease_lengths, "_get_earlier_end_ms", 0)
    ],
    "test_voter_that_restarts_with_a_lower_timeout_honours_the_leases_that_it_has_renewed": [
        returning(lease_lengths, "honour", None)
    ],
    "test_successor_with_a_short_timeout_waits_for_the_lease_that_the_voters_have_renewed": [
        returning(lease_lengths, "_list_working_voters", [])
    ],
    "test_promoted_voter_with_a_short_timeout_honours_the_leases_that_its_predecessor_has_renewed": [
        without(elections, "promote", "lease_lengths.find_longest_ms(core)", "0")
    ],
    "test_vote_lapses_after_the_voters_own_timeout": [without(elections, "on_vote", "if header.timeout_ms:", "if False:")],
    # Restarts
    "test_replica_does_not_copy_a_former_primary_that_has_joined_another_shard": [returning(roles, "has_left_shard", False)],
    "test_unsynced_replica_is_not_elected_even_alone_or_after_a_restart": [returning(elections, "find_data_obstacle", None)],
    "test_shard_waits_for_its_owner_instead_of_electing_a_node_with_an_outdated_file": [
        without(elections, "_find_staleness", "data_age.is_unknown(core)", "False")
    ],
    "test_best_replica_replaces_a_primary_that_restarts_empty": [
        returning(restarts, "should_wait_for_replica", False),
        returning(restarts, "refuses_replica", False),
    ],
    "test_shorter_full_sync_is_refused_only_from_the_synced_primary_and_for_a_limited_time": [
        returning(challenges, "can_accept_full_sync", True)
    ],
    "test_primary_with_incomplete_files_waits_for_its_shard": [returning(restarts, "on_files_incomplete", None)],
    "test_winner_serves_only_after_the_restarted_primary_steps_down_or_its_lease_expires": [
        returning(succession, "on_election_won", None)
    ],
    "test_restarted_primary_keeps_its_slots_and_its_epoch_and_is_not_copied_until_it_is_confirmed": [
        returning(restarts, "is_confirmed", True)
    ],
    # Slot ownership
    "test_late_claim_of_the_source_does_not_take_the_slot_back": [
        without(ClusterMachine, "on_verified_ping", "header, current, now_ms", "header, ALL_SLOTS, now_ms")
    ],
    "test_update_from_a_node_that_has_lost_its_numbers_in_a_restart_moves_no_slot": [
        without(claims, "_find_current_bits", "link.peer_digest", "(sender.handovers and sender.handovers.digest)")
    ],
    "test_bystander_without_numbers_neither_undoes_a_handover_nor_stays_wrong": [
        returning(claims, "_find_current_bits", ALL_SLOTS)
    ],
    "test_outdated_update_does_not_return_a_slot_that_its_owner_has_given_up": [
        returning(claims, "_is_known_first_hand", False)
    ],
    "test_target_remembers_its_number_after_a_restart": [
        without(restoring, "restore_state", "core.handovers.store(record)", "pass")
    ],
    "test_source_keeps_a_slot_that_it_is_asked_for_until_it_is_empty": [
        without(handovers, "_can_give_slot", "core.is_slot_idle(slot)", "True")
    ],
    "test_handover_is_not_announced_while_a_replica_without_it_could_be_elected": [
        returning(handovers, "_find_uninformed_replicas", {})
    ],
    "test_record_that_no_voter_has_heard_of_never_takes_the_slot_from_the_successor": [
        returning(handovers, "_has_voter_for_offers", False)
    ],
    "test_replica_that_was_skipped_learns_of_the_handover_from_its_voters": [
        without(voting, "_send_vote", "if reply_link.is_inbound and", "if False and")
    ],
    "test_skipped_replica_does_not_serve_a_slot_whose_target_it_has_never_reached": [
        returning(handovers, "_keep_as_pending", None)
    ],
    "test_migration_fails_cleanly_while_a_replica_of_the_target_is_behind": [
        without(
            migration.ImportJob,
            "_tick",
            "self._give_up(Stage.FAILED, REPLICAS_BEHIND_ERROR, now_ms)",
            "self._on_replicas_synced(now_ms)",
        )
    ],
    "test_promoted_replica_keeps_its_copy_until_the_grant_arrives": [
        without(migration.ImportJob, "_give_up", "and self.grant.number", "and False")
    ],
    "test_abandoned_copy_is_not_served_when_the_slot_arrives_in_another_way": [
        without(ClusterOperations, "_find_handover_outcome", "record.number == number", "record.number >= number")
    ],
    # Synchronous replication
    "test_reply_waits_for_the_in_sync_set": [returning(in_sync_set, "is_synchronous", False)],
    "test_replica_is_waited_for_until_a_majority_has_removed_it": [
        without(in_sync_set, "_start_removal", "replica.membership is Membership.JOINING", "True"),
        unchecked(in_sync_set, "_stop_counting"),
    ],
    "test_replica_joins_only_with_the_committed_data": [
        returning(in_sync_set, "_has_committed_data", True),
        unchecked(in_sync_set, "update_members"),
    ],
    "test_removed_replica_is_not_elected": [returning(sync_queries, "is_in_sync", True)],
    "test_primary_that_lost_its_data_waits_without_limit": [returning(sync_epochs, "_passes_fence", True)],
    "test_node_that_restarts_without_its_data_leaves_the_set": [
        without(sync_epochs, "on_loading_done", "set(sync.storage.split()).isdisjoint(sources)", "False"),
        returning(positions, "take_unmet_reminder", None),
    ],
    "test_replica_does_not_copy_a_primary_of_an_earlier_epoch": [returning(in_sync_set, "may_sync_from_primary", True)],
    "test_replica_in_a_full_sync_is_not_elected": [without(in_sync_set, "on_sync_accepted", "(is_full or ", "(")],
    "test_membership_is_bound_to_one_link": [
        without(in_sync_set, "on_primary_status", "(core.myself.id, sync.link) in status.members", "status.members")
    ],
    "test_primary_yields_to_a_successor_that_it_last_saw_outside_the_set": [returning(sync_queries, "_was_named_in", False)],
    "test_new_primary_acknowledges_nothing_while_its_predecessor_is_electable": [
        without(in_sync_set, "get_committed_offset", "sync.inheritance is not None", "False")
    ],
    "test_promise_binds_the_voter": [returning(sync_epochs, "_may_confirm", True)],
    "test_promises_survive_a_restart": [
        without(sync_epochs, "_raise_record", "core.outbox.mark_changed(update_state=False)", "pass")
    ],
    "test_new_voter_takes_over_the_records_of_others": [returning(sync_epochs, "_learn_record", None)],
    "test_answer_of_a_primary_that_is_not_established_does_not_count": [returning(shard_answers, "speaks_for_shard", True)],
    "test_answer_of_a_replaced_voter_does_not_count": [returning(shard_answers, "_find_latest_epoch", 0)],
    "test_heir_keeps_the_promises_of_its_predecessor": [
        without(sync_epochs, "_inherit_standing", "learn_records(core, status)", "pass")
    ],
    "test_standing_is_inherited_only_once_and_only_by_the_heir": [returning(sync_epochs, "_is_direct_successor", True)],
    "test_primary_that_restarts_with_the_mode_off_passes_the_fence_first": [
        patch.object(sync_queries, "needs_confirmation", sync_queries.is_wanted),
        without(sync_epochs, "_may_ignore_fence", "core.sync.is_forced", "not sync_queries.is_wanted(core)"),
    ],
    "test_update_does_not_repeat_old_slots_under_an_epoch_from_another_update": [
        without(claims, "_learn_epoch", "core.slotmap.bits(member.id) & ~claimed", "0")
    ],
    "test_voter_and_its_successor_count_as_one_vote": [without(elections, "on_vote", " & present_voters", "")],
    "test_member_migrates_to_an_orphaned_primary_only_while_its_link_is_up": [
        returning(replica_migration, "_is_needed_in_sync", False)
    ],
    "test_new_primary_waits_for_the_lease_of_one_that_may_still_serve_reads": [
        returning(succession, "on_election_won", None)
    ],
    "test_replica_does_not_take_a_handover_to_its_former_sibling_for_a_failover": [
        returning(claims, "_may_have_left_shard", False)
    ],
    "test_replica_returns_to_its_shard_if_its_supposed_primary_leads_another": [
        returning(roles, "on_primary_changed_shard", None)
    ],
    "test_successor_keeps_its_shard_when_a_former_sibling_takes_a_higher_epoch": [
        returning(handovers, "find_bits_of_unknown_shards", 0)
    ],
    "test_replica_that_has_left_is_in_a_new_shard_and_is_not_waited_for": [
        without(roles, "leave_shard", "set_shard(core.myself, ShardId(random_id(core.random)))", "pass")
    ],
    "test_replica_that_leaves_commits_no_handover_of_its_old_shard_and_closes_its_slots": [
        without(roles, "leave_shard", "core.slotmap.close_all_slots()", "pass")
    ],
    "test_member_that_has_lost_its_primary_does_not_leave_and_is_elected": [
        without(ClusterOperations, "leave_shard", "if is_member and", "if False and")
    ],
    # The voters
    "test_shards_that_join_during_a_partition_create_no_second_majority": [
        patch.object(Shard, "has_voter_list", False),
        returning(voter_rounds, "_choose_proposal", None),
    ],
    "test_list_changes_by_one_shard_at_a_time": [
        without(voter_rounds, "_choose_next_shards", "listed | {shard}", "listed | set(joining)")
    ],
    "test_removal_that_only_departed_voters_have_saved_still_fences_the_replica": [
        returning(voter_rounds, "_gather_records", None),
        returning(voter_rounds, "_take_over_records", None),
    ],
    "test_node_that_takes_a_list_takes_the_records_with_it": [returning(voter_rounds, "_take_over_records", None)],
    "test_proposal_that_may_be_in_force_is_repeated_by_the_next_proposer": [
        returning(voter_rounds, "_must_repeat_proposal", False)
    ],
    "test_answer_from_a_node_that_has_promised_a_higher_ballot_does_not_count": [
        without(voter_rounds, "_raise_ballot", "max(own.promised, other.promised)", "other.promised or own.promised")
    ],
    "test_answer_under_a_newer_list_renews_no_lease": [without(lease, "_renews_lease", "voter.acked_list_number", "0")],
    "test_winner_that_has_just_taken_a_list_waits_for_the_lease_of_its_predecessor": [
        without(sync_epochs, "_wait_for_former_primary", "core.voters.taken_ms", "False")
    ],
    "test_cluster_that_is_founded_again_does_not_overwrite_a_replica_outside_its_plan": [
        returning(restarts, "refuses_to_overwrite", False)
    ],
    "test_writes_stay_paused_when_another_replica_requests_the_failover": [
        without(manual_failover, "on_mfstart", "if has_stopped_writes:", "if manual.has_stopped_writes:")
    ],
    "test_primary_that_waits_for_the_lease_of_its_predecessor_does_not_hand_over": [
        without(manual_failover, "on_mfstart", "if core.succession.former_primary is not None:", "if False:")
    ],
    "test_winner_waits_for_the_lease_that_its_predecessor_was_waiting_for": [
        returning(succession, "find_earlier_primary", None)
    ],
    "test_restarted_winner_waits_for_every_earlier_primary": [returning(succession, "find_earlier_primary", None)],
    "test_winner_waits_for_an_earlier_primary_whose_promotion_it_has_missed": [
        returning(succession, "_may_have_missed_promotion", False)
    ],
    "test_winner_waits_for_a_predecessor_whose_first_claim_it_has_missed": [
        without(succession, "_has_stepped_down", "sync_queries.get_required_epoch(core, core.myself)", "False")
    ],
    "test_replaced_primary_without_slots_does_not_fence_its_successor": [
        returning(sync_epochs, "_may_have_successor", False)
    ],
    "test_emptied_shard_votes_until_it_is_unlisted": [returning(transfers, "_must_keep_voting", False)],
    "test_forgetting_a_spare_node_gives_up_no_shard_that_has_not_been_met": [returning(voter_list, "was_taken_by", True)],
    "test_shard_whose_known_nodes_are_forgotten_stays_listed_while_another_node_has_a_majority": [
        returning(voter_list, "_has_other_node_a_majority", False)
    ],
    "test_used_node_does_not_impose_the_list_of_another_cluster": [returning(voter_list, "_is_defunct", False)],
    "test_answer_to_a_forgotten_primary_renews_no_lease": [returning(Gossip, "_is_stranger", False)],
    "test_primary_with_shortened_files_waits_for_its_late_replica_even_after_another_restart": [
        returning(restarts, "on_data_lost", None)
    ],
    "test_primary_with_older_files_waits_for_its_stopped_replica": [returning(positions, "take_unmet_reminder", None)],
    "test_empty_primary_waits_for_a_late_replica_that_its_plan_does_not_name": [returning(inquiry, "_list_states", [])],
    "test_longer_file_of_an_abandoned_history_does_not_replace_later_writes": [returning(copies, "_get_own_history", 0)],
    "test_replica_with_an_abandoned_history_is_not_elected_instead_of_one_with_later_writes": [
        returning(copies, "_get_own_history", 0)
    ],
    "test_former_primary_with_the_newest_file_replaces_its_successor": [
        without(restarts, "_list_candidates", "core.gossip.members.others()", "core.myself.replicas")
    ],
    "test_copy_of_an_older_primary_does_not_replace_it_while_the_newest_file_is_loading": [
        returning(restarts, "refuses_replica", False),
        returning(restarts, "is_loading", False),
    ],
    "test_primary_gives_up_on_no_replica_while_it_cannot_serve_anyway": [
        without(restarts, "should_wait_for_replica", "if not has_coverage:", "if False:")
    ],
    "test_outdated_replica_does_not_replace_a_restarted_primary_while_its_sibling_is_loading": [
        without(restarts, "_find_best", "copies.is_ahead(core, node, best)", "False")
    ],
    "test_replica_that_has_lost_its_data_since_its_report_is_not_named": [returning(restarts, "_is_present", True)],
    "test_replica_replaces_an_older_primary_that_returns_after_the_limit_of_data_age": [
        without(elections, "find_data_obstacle", "if is_named or", "if")
    ],
    "test_standing_replica_does_not_replace_a_primary_that_has_given_up_waiting": [
        without(restarts, "is_named", "now_ms < primary.acked_ping_ms + primary.lease_ms", "True")
    ],
    "test_older_primary_waits_for_its_replica_however_long_the_voters_are_absent": [
        without(restarts, "_advance_clock", "not _has_answers_of_majority(core)", "False")
    ],
    "test_replica_beyond_the_limit_of_data_age_lets_an_absent_sibling_go_first": [
        returning(restarts, "_should_wait_for_absent", False)
    ],
    "test_best_copy_wins_if_its_partition_ends_just_before_the_wait": [returning(restarts, "is_retrying_absent", False)],
    "test_replica_whose_data_was_too_old_is_elected_only_once_it_has_caught_up": [
        without(data_age, "on_link_reported", " and not is_too_old(core, now_ms)", "")
    ],
    "test_restarted_replica_is_elected_only_once_it_has_caught_up": [
        without(data_age, "on_link_reported", "history.origin is DataOrigin.FILE", "False")
    ],
    "test_replica_with_the_newest_file_does_not_migrate_to_an_orphaned_primary": [
        returning(replica_migration, "_may_have_newest_data", False)
    ],
    "test_added_shard_keeps_its_slots_if_all_planned_members_lose_their_files": [
        without(inquiry, "record_answer", "header.slots != NO_SLOTS:", "False:")
    ],
    "test_added_replica_takes_over_if_all_planned_members_lose_their_files": [
        returning(inquiry, "_may_find_survivor", False)
    ],
    "test_planned_members_reach_one_verdict_whenever_a_survivor_calls": [
        without(inquiry, "_end_after_all_answers", "answer.may_found", "False")
    ],
    "test_empty_node_does_not_take_its_role_from_one_outdated_member": [
        returning(inquiry, "_are_answers_current", True),
        returning(verification, "predates_own_claim", False),
        returning(inquiry, "shows_outdated_file", False),
    ],
    "test_no_slot_moves_to_a_shard_that_would_not_keep_the_promise": [
        returning(slot_targets, "require_equal_promise", None)
    ],
    "test_replica_that_has_missed_the_end_of_the_mode_is_not_elected_with_its_old_data": [
        without(restoring, "restore_sync", "sync.is_in_use = True", "sync.is_in_use = bool(saved.sync.voters.shards)")
    ],
}
"""By the name of a rule's test, the patches that disable the rule."""
SELF_CHECKING = {"test_broken_rule_is_detected"}
"""Tests that disable a rule themselves."""


def run_test(name):
    """Call the test `name` with each of its sets of parameters."""
    module = importlib.import_module(".".join(SAFETY_TESTS[name].relative_to(ROOT).with_suffix("").parts))
    function, choices = getattr(module, name), []
    for mark in getattr(function, "pytestmark", ()):
        if mark.name == "parametrize":
            names, values = mark.args
            choices.append(
                [{names: value} if isinstance(names, str) else dict(zip(names, value, strict=True)) for value in values]
            )
    for choice in itertools.product(*choices):
        arguments = {key: value for part in choice for key, value in part.items()}
        function(**arguments, **({"shard": Shard()} if "shard" in inspect.signature(function).parameters else {}))


def test_each_simulated_safety_rule_can_be_disabled():
    assert SAFETY_TESTS.keys() - SELF_CHECKING == DISABLED.keys()


@pytest.mark.parametrize("name", DISABLED)
def test_fails_without_its_rule(name):
    with ExitStack() as stack:
        for disabled in DISABLED[name]:
            stack.enter_context(disabled)
        with pytest.raises((AssertionError, pytest.fail.Exception)) as failure:
            run_test(name)
    CheckedWorld.instances.clear()
    module = failure.traceback[-1].frame.f_globals["__name__"]
    assert not module.startswith(("hashslot.cluster", "hashslot.gossip")), f"only an assertion in {module} has failed"
