"""The fine print: rules on which safety hangs, and the tests and scenarios that hold each of them.

One of these fails when its rule is broken. All rules are also under the invariants of the
simulator. design.md has the reasons.
"""

import os
import re
import unittest

from tools.processes import ROOT

TESTS = os.path.join(ROOT, "tests")
HELD_BY = """
a late disk job does not vouch for what was overwritten
    test_late_job_does_not_vouch_for_what_was_overwritten late_sync.txt late_sync_two_leaders.txt

a term-1 entry overwritten and sent again while its first sync runs
    late_sync.txt test_overwritten_and_restored_within_one_turn
    test_an_entry_restored_by_a_later_leader_annuls_what_follows_it

each record is last + 1 or a conflict; a duplicate writes nothing
    test_gaps_duplicates_and_falling_terms_are_bugs_of_ours

term and vote survive any crash, one flipped bit too
    test_a_promise_survives_every_crash test_one_flipped_bit_anywhere_forgets_no_vote

a term in meta below the log's is damage
    test_a_term_older_than_the_log_is_damage

what only the page cache shows is written anew
    test_a_tail_that_only_the_cache_shows_is_written_anew

torn tail or damage, by the synced offset
    test_one_bit_flipped_in_every_byte_of_16_kib
    test_a_page_lost_in_an_unfinished_batch_is_a_torn_tail
    test_the_same_page_lost_in_a_synced_batch_is_damage

a full disk refuses and loses nothing; any other failure is final
    test_a_full_disk_refuses test_a_full_disk_at_each_byte_then_the_same_jobs_again
    test_a_failure_is_final

nothing is acknowledged that is only in files without a name
    test_what_was_written_is_not_acknowledged test_no_file_of_another_directory_is_replaced

an overdue sync: step down, do not campaign
    test_leader_with_an_overdue_disk_steps_down test_node_with_an_overdue_disk_does_not_campaign

vote requests and promises wait for their job
    vote_waits_for_sync.txt test_acknowledgement_waits_for_the_sync
    test_vote_requests_wait_for_the_own_vote_to_be_durable

no frame of whoever greets as a peer ends a node, or all elections and all batches
    test_no_frame_ends_a_node test_to_a_leader test_to_a_follower
    test_a_term_that_was_taken_leaves_a_next_one test_a_stamp_that_was_taken_leaves_a_next_one

a client's part of a frame is not kept for ever
    test_one_that_does_not_go_on test_one_that_does_not_read_its_answers
    test_one_that_reads_nothing_at_all

clients lock out no member, and idle ones no other client
    test_a_member_finds_a_place_and_keeps_it test_an_idle_client_gives_way

what is held for all clients together has a bound
    test_a_large_frame_that_finds_no_room test_answers_that_nobody_takes
    test_who_takes_nothing_for_a_minute

node and leader both moved before either knew
    test_a_newcomer_moves_before_its_entry_came_and_the_leader_too

the members are set to addresses by which nodes call themselves
    test_set_refuses_another_name_of_a_member test_another_name_of_a_member

of founders one campaigns at once, when all are reached
    test_the_first_leader_does_not_wait_for_a_timeout
    test_where_not_all_founders_are_reached_the_first_leader_waits

replicated time never goes back, and counts no truncated stamp
    test_replicated_time_never_goes_back test_a_truncated_stamp_counts_no_more

wall clocks an hour and a day apart change nothing
    test_no_node_ever_asks_for_it test_replicated_time_does_not_jump_with_a_leader_whose_clock_does

what a batch asks for is bounded, and what a turn applies
    test_so_is_the_work_that_a_batch_asks_for test_what_one_request_leases_is_bounded
    test_a_turn_applies_for_so_long

an entry that is applied beside the loop has the same effect, and nobody looks into it meanwhile
    test_equal_to_the_last_bit test_what_clients_ask_waits_and_keeps_its_order
    test_it_leads_and_follows_meanwhile

the effect of one entry is capped; idle writes nothing
    test_expiries_of_one_entry_are_capped test_an_idle_cluster_writes_nothing

sessions: exactly the next, the rest attaches, is kept or refused
    test_next_is_admitted_and_answered test_retry_in_flight_attaches_to_its_waiter
    test_busy_does_not_move_next test_only_the_next_sequence_is_admitted

a leader that may be stale calls no session expired
    test_a_leader_that_was_held_up_calls_no_session_expired

nothing that may have been executed is sent again after 60 s
    test_nothing_is_sent_again_after_sixty_seconds
    test_what_was_always_refused_is_sent_again_at_any_time

limits refuse new sessions and evict none
    test_limits_refuse_new_sessions_and_evict_none

a closed session is known until it expires, however many there are
    test_those_beyond_the_limit_count_as_open test_short_clients_lock_nobody_out

a retry is given no message whose lease has ended, and is not told that the queue is empty
    test_what_has_ended_is_left_out test_an_answer_that_comes_after_the_lease_is_no_empty_queue

replies by index and term; known and unknown outcomes told apart
    test_another_terms_entry test_close_tells_what_is_known

a waiting dequeue whose proposal outlives its leader
    test_it_is_completed_once_at_the_next_leader test_orphans_of_an_earlier_leader

a newer connection replaces the older
    test_a_newer_connection_of_a_node_replaces_the_older

only an end and a refused redial clear the leader
    leader_gone.txt test_an_end_without_refusal_is_no_death test_never_up_is_never_gone

a late turn hears before its deadlines count
    test_a_held_up_leader_hears_before_its_deadlines_count test_late_turn_hears_before_it_judges

a withheld vote never raises the term
    withheld_vote.txt test_withheld_request_does_not_raise_the_term

a follower with a higher term answers a stale append
    test_follower_with_a_higher_term_answers_a_stale_append

a read needs a round begun after it, in this term
    read_index.txt test_read_needs_a_quorum_for_a_round_begun_after_it
    test_a_round_of_an_older_leader_is_not_confirmed

one quorum function for commit, election, check-quorum, reads
    test_half_rounded_up_plus_one test_two_quorums_share_a_node_also_across_a_change

founding: two of three found, one is wiped, the third starts
    test_wiped_before_an_election_they_found_anew_together
    test_wiped_after_an_election_no_two_clusters_serve

clients are served only when every founder holds entry 1
    founding.txt test_not_ready_until_all_founders_have_acknowledged

membership in effect on append, rolled back on truncation
    test_in_effect_when_appended test_rolled_back_by_truncation

one change at a time, none before the term's own entry, none that loses the live quorum
    test_no_step_before_an_entry_of_the_term_is_committed test_one_at_a_time
    test_removing_a_live_voter_beside_a_dead_one test_never_the_last_voter

a removed leader leads until that is committed, counts no copy of its own, hands over
    leader_removal.txt test_does_not_count_its_own_copy test_leads_until_committed_and_hands_over

timeouts follow what a quorum's links need; a backlog or a dead node stretches none; they shrink in
steps
    test_a_quorum_decides test_a_backlog_counts_once test_grows_at_once_and_shrinks_late
    test_invariant

time spent waiting for a disk, or in a paused process, is no network delay
    slow_disk_voter.txt paused_node.txt test_a_pause_is_noticed_before_any_frame_is_read
    test_a_peer_that_greets_late_is_not_far_away

followers take over the leader's timeout, or what their own link needs
    test_follower_takes_over_what_the_leader_announces
    test_follower_behind_a_slower_link_is_told_its_own

a transfer's vote passes pre-vote and withholding; no proposal meanwhile; it ends after a timeout
    transfer.txt test_vote_passes_withholding_and_pre_vote test_nothing_is_appended_meanwhile
    test_times_out_and_goes_on

several changes are a replicated target that any leader works toward
    target.txt test_all_replaced_and_the_leader_dies_at_every_entry

an old copy of a directory is noticed by its boots, its term, or what a leader counted
    test_a_later_start_was_seen test_a_directory_knows_the_terms_that_it_knew
    test_a_promise_of_a_later_term_was_heard_however_often_the_copy_was_started
    test_what_a_leader_counted_decides

a lone founder drops its cluster only where nothing was acknowledged
    test_an_emptied_node_returns_as_a_lone_founder test_a_lone_founder_with_a_client_stays_apart

a dead node is never removed by itself
    test_dead_voter_stays_a_member

commands newer than the replicated state version are unknown to all alike
    test_equal_until_the_membership_says_so test_it_begins_when_the_last_member_is_updated

a snapshot has the cluster's digest and members; its log begins at or below it
    test_every_variant_is_caught_by_its_seed

the log is cut, also what came while a snapshot was made, and after a cut that was interrupted
    test_the_log_is_cut_again_and_again test_what_came_while_one_was_made_counts
    test_a_cut_that_a_crash_interrupted_is_made_up_for

what a snapshot contains is held, what follows it must be in the log
    test_what_a_snapshot_contains_is_held test_a_snapshot_does_not_stand_for_what_follows_it

a damaged directory never votes or acknowledges again under its node id
    test_it_neither_votes_nor_acknowledges

whoever asks for a snapshot is answered, also before anything was applied
    test_one_that_has_applied_nothing_yet_says_so

digests cover entries and their results
    test_digest_covers_entry_replies_and_completions

only an install gives a shard a slot, and a late step of a move does nothing
    test_a_map_neither_gives_nor_takes_a_slot test_late_steps_of_an_earlier_move_do_nothing

a shard answers a retry from its session, also after the slot has left or returned
    test_a_shard_session_keeps_its_replies_and_its_refusals test_a_slot_session_moves
"""


class FinePrintTest(unittest.TestCase):
    """Every name above."""

    def test_every_test_and_scenario_exists(self):
        defined, scenarios = set(), set()
        for folder, _, files in os.walk(TESTS):
            for name in files:
                if name.endswith(".py"):
                    with open(os.path.join(folder, name), encoding="utf-8") as file:
                        defined.update(re.findall(r"def (test_\w+)", file.read()))
                elif name.endswith(".txt"):
                    scenarios.add(name)
        for rule in HELD_BY.strip().split("\n\n"):
            names = set(re.findall(r"test_\w+|\w+\.txt", rule))
            self.assertTrue(names, rule)
            self.assertEqual(names - defined - scenarios, set(), rule)


if __name__ == "__main__":
    unittest.main()
