//! The Egress gateway on a LAN of network namespaces (`lan/hosts`), checked by the packets on that
//! LAN.
//!
//! The cases assert the order of events. They assert a time only if the manual promises it, and
//! then with slack.

#![allow(clippy::too_many_lines, reason = "a test reads best in one piece")]

mod addresses;
mod bgp;
mod busy_pods;
mod bypass;
mod chaos;
mod cilium;
mod connections;
mod debug_log;
mod explain;
mod fabric;
mod fencing;
mod floating;
mod floating_faults;
mod floating_list;
mod floating_peers;
mod flushes;
mod gate;
mod health;
mod hosts;
mod identity;
mod idle;
mod leases;
mod links;
mod long_lease;
mod measurement;
mod moves;
mod neighbours;
mod new_pods;
mod operation;
mod outages;
mod parties;
mod paths;
mod pod_ranges;
mod ports;
mod replies;
mod restore;
mod rollouts;
mod routers;
mod scale;
mod scopes;
mod selection;
mod sources;
mod steering;
mod stored;
mod transactions;
mod untidy;
mod user_namespaces;
mod witnesses;

use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::lab::{Lab, ROOTLESS};
use holdfast_e2e::lan::{self, Case, Suite};

const TRAFFIC: &[Case<Lab>] = &[
    case!(sources::every_pod_leaves_by_every_node),
    case!(sources::traffic_within_and_into_the_cluster_is_untouched),
    case!(sources::the_destination_counts_after_dnat_and_may_be_excepted),
    case!(sources::packets_of_1500_bytes_pass_the_tunnel),
    case!(sources::an_egress_address_answers_only_echo),
    case!(sources::bandwidth_limits_what_pods_send),
    case!(selection::a_pod_that_is_no_longer_selected_loses_the_address),
    case!(selection::the_next_pod_with_an_address_inherits_nothing),
    case!(selection::the_older_of_two_egresses_wins),
    case!(selection::nothing_leaves_while_an_egress_is_unplaced),
    case!(selection::a_pod_without_an_object_is_dropped_on_request),
    case!(steering::each_destination_has_the_egress_with_the_longest_prefix),
    case!(steering::spread_pods_keep_their_address_until_it_is_lost),
    case!(steering::a_pod_uses_the_address_in_its_zone_while_there_is_one),
    case!(new_pods::no_short_job_has_a_wrong_source),
    case!(new_pods::no_waiting_request_hangs),
    case!(new_pods::a_change_of_selection_lets_connections_finish_or_resets_them),
    case!(addresses::a_pod_uses_the_first_placed_address_of_its_family),
    case!(addresses::a_static_address_is_carried_by_the_one_node_that_has_it),
    case!(addresses::no_other_node_blocks_or_captures_a_static_address),
    case!(addresses::an_address_that_a_foreign_host_answers_for_is_not_taken),
    case!(addresses::traffic_leaves_by_the_gateway_of_its_pool),
    case!(addresses::an_unknown_subnet_needs_an_interface),
    case!(addresses::a_pool_does_not_take_a_static_address_from_its_node),
    case!(addresses::a_refused_address_fails_alone),
    case!(addresses::the_agent_recognises_its_addresses_by_their_metric),
    case!(health::a_node_that_passes_no_traffic_is_not_eligible),
    case!(health::only_nodes_with_a_working_link_to_its_network_serve_a_pool),
    case!(health::a_cordoned_node_hands_its_addresses_over_if_another_has_room),
    case!(links::the_fence_covers_unnumbered_multipath_and_second_links),
    case!(links::the_subnet_of_one_node_takes_no_routed_address_from_another),
    case!(connections::all_survive_a_drain),
    case!(connections::a_former_egress_node_forwards_no_reply),
    case!(connections::those_of_other_nodes_survive_a_power_cut),
    case!(connections::those_of_a_bridged_pod_within_its_lan_are_left_alone),
    case!(ports::no_pod_receives_the_traffic_of_another_after_a_failover),
    case!(ports::pods_keep_their_ports_if_the_agents_are_told_so),
    case!(operation::an_upgrade_moves_nothing_and_loses_no_packet),
    case!(operation::the_lease_of_a_restart_outlasts_its_leader),
    case!(operation::an_agent_gives_up_if_told_to),
    case!(operation::the_replicas_cap_the_lease_of_a_restart),
    case!(operation::other_marks_tables_and_ports_replace_the_former_ones),
    case!(operation::what_somebody_deletes_is_repaired),
    case!(operation::cleanup_and_uninstall_leave_a_node_as_it_was),
    case!(operation::verbs_and_metrics_show_what_is_realised),
    case!(explain::it_names_the_source_the_ports_and_the_path),
    case!(explain::it_says_why_a_destination_is_exempt),
    case!(explain::the_list_and_the_status_count_the_selected_pods),
    case!(transactions::a_node_whose_state_does_not_change_commits_none),
    case!(transactions::pod_churn_does_not_starve_iptables_save),
    case!(neighbours::their_marks_change_nothing_and_their_damage_is_repaired),
    case!(bgp::a_policy_announces_both_families_and_a_wrong_password_is_shown),
    case!(bgp::a_power_cut_costs_little_more_than_on_l2),
    case!(bgp::a_drain_keeps_connections_and_an_upgrade_loses_no_packet),
    case!(bgp::the_route_of_a_nodes_own_daemon_ends_with_the_lease),
    case!(fencing::faults_never_give_a_routed_address_two_nodes),
    case!(scale::many_egresses_rest_and_fail_over),
];

const FAILOVER: &[Case<Lab>] = &[
    case!(paths::no_frame_leaves_without_a_lease),
    case!(leases::no_address_lapses_when_leaders_are_killed),
    case!(leases::a_lease_may_be_shorter_than_an_election),
    case!(leases::without_a_quorum_addresses_are_dropped_or_kept),
    case!(leases::a_kept_address_is_not_taken_while_its_node_answers),
    case!(leases::placements_stay_when_half_of_the_agents_vanish),
    case!(leases::wrong_clocks_lengthen_no_lease),
    case!(idle::a_node_stays_ready_gets_routes_at_once_and_takes_over),
    case!(idle::an_agent_that_skips_heartbeats_registers_again_after_a_fence),
    case!(outages::no_packet_is_lost_without_the_controller),
    case!(outages::a_node_that_is_cut_off_during_an_outage_loses_its_addresses),
    case!(outages::with_most_witnesses_dead_an_address_waits_for_an_operator),
    case!(outages::with_full_disks_an_agent_restarts_and_keeps_its_addresses),
    case!(witnesses::silent_ones_are_reported_with_a_remedy_for_a_ready_node),
    case!(restore::an_old_backup_gives_no_pod_a_wrong_ip_and_costs_less_than_a_failover),
    case!(transactions::a_long_foreign_one_loses_no_packet),
    case!(fencing::random_faults_never_give_an_address_two_nodes),
    // The replicas' watches back off after this, which would delay a later case.
    case!(outages::a_leader_elected_without_the_api_server_keeps_traffic_going),
];

const NETWORKS: &[Case<Lab>] = &[
    case!(measurement::the_step_at_which_connections_stop_is_reported),
    case!(measurement::one_connection_that_waits_is_enough),
    case!(measurement::replies_count_as_misdirected_only_while_connections_wait),
    case!(measurement::only_tcp_needs_an_answer_and_no_other_answer_counts_for_it),
    case!(measurement::the_manuals_iptables_rules_open_a_firewall_that_drops),
    case!(hosts::icmp_errors_of_the_egress_node_reach_every_pod),
    case!(hosts::a_bare_flush_resets_no_download),
    case!(hosts::the_node_never_sends_from_an_egress_ip),
    case!(hosts::a_new_mac_address_is_announced),
    case!(hosts::calicos_addresses_and_pools_are_checked),
    case!(routers::the_manuals_routers_take_only_the_pool_from_the_speaker),
    case!(routers::the_speaker_leaves_the_session_to_the_manuals_daemons),
    case!(routers::only_ebgp_needs_a_ttl_for_a_distant_peer),
    case!(ports::one_egress_keeps_its_ports),
    case!(ports::a_full_block_overflows_and_no_other_pod_gets_those_ports_after_a_failover),
    case!(ports::idle_neighbours_do_not_limit_a_pods_connections),
    case!(ports::exhaustion_names_the_pod),
    case!(busy_pods::one_keeps_all_through_a_failover),
    case!(busy_pods::one_keeps_all_if_its_own_node_takes_the_ip),
    case!(busy_pods::two_keep_nearly_all_through_a_failover),
    case!(busy_pods::one_keeps_22_000_connections_to_one_server),
    case!(parties::selected_pods_reach_a_vip_on_their_egress_node),
    case!(parties::a_host_port_on_that_vip_works_too),
    case!(parties::a_duplicate_is_reported_with_its_mac_address),
    case!(parties::a_router_that_misses_the_first_announcements_gets_more),
    case!(parties::an_ip_leaves_a_node_that_alone_has_lost_its_gateway),
    case!(moves::a_pod_on_its_egress_node_keeps_its_ports_when_its_agent_and_the_leader_restart),
    case!(moves::the_logs_follow_a_move_and_are_silent_at_rest),
    case!(debug_log::it_follows_an_assignment_and_a_pass),
    case!(cilium::no_ip_goes_to_an_unready_cilium_and_a_lapse_changes_the_policy),
    case!(cilium::policies_share_an_ip_until_none_names_it),
    case!(cilium::a_policy_names_only_the_node_that_hosts_its_ip),
];

const SITES: &[Case<Lab>] = &[
    case!(fabric::a_switch_that_answers_for_a_dead_host_blocks_nothing),
    case!(fabric::an_ip_leaves_a_node_without_a_route_but_not_one_with_two),
    case!(fabric::forwarded_replies_prove_a_gateway_that_ignores_probes),
    case!(fabric::a_connection_survives_the_return_to_a_node_that_died_before_its_sweep),
    case!(fabric::replies_that_reach_a_booting_node_take_no_port_from_their_pod),
    case!(fabric::a_vip_moves_under_a_download_and_a_drain_does_not_take_it),
    case!(fabric::ready_is_false_while_a_missing_agent_strands_its_pods),
    case!(chaos::traffic_and_status_survive_random_faults),
];

const FLOATING: &[Case<Lab>] = &[
    case!(floating::every_path_has_the_documented_source),
    case!(floating::it_follows_its_pod_by_bgp),
    case!(floating::both_directions_use_the_gateway_of_its_pool),
    case!(floating::a_bridged_pod_may_have_one),
    case!(floating::the_forward_hook_sees_the_real_client_and_the_pods_own_ip),
    case!(floating::streams_follow_a_pod_that_moves_or_is_recreated),
    case!(floating::maintenance_loses_no_packet_and_a_crash_no_connection),
    case!(floating::a_partition_and_a_forced_deletion_move_it_without_an_operator),
    case!(floating::an_agents_start_keeps_its_nodes_connections),
    case!(rollouts::a_healthy_cluster_logs_no_warning),
    case!(long_lease::a_crash_and_a_slow_restart_lose_no_packet_while_egress_ips_fail_over),
    case!(long_lease::the_options_shorten_it),
    case!(long_lease::without_an_agent_the_next_pod_gets_nothing),
    case!(long_lease::routes_outlast_a_crash),
    case!(long_lease::the_first_node_to_return_from_a_power_cut_waits_for_no_other),
    case!(long_lease::keep_carries_it_through_the_loss_of_the_quorum_and_the_witnesses),
    case!(long_lease::by_default_it_stops_with_the_quorum_and_the_witnesses),
    case!(long_lease::a_reboot_ends_the_restart_lease_and_a_wiped_run_directory_does_not),
    case!(floating_peers::packets_that_went_astray_block_no_later_move),
    case!(floating_peers::a_socket_that_also_uses_a_service_keeps_no_sweep_busy),
    case!(floating_peers::they_keep_their_ips_and_ports_through_every_move),
    case!(floating_peers::only_the_pods_of_two_such_pools_change_their_source),
    case!(floating_peers::no_restart_and_no_misspelling_interrupts_them),
    case!(floating_peers::no_flush_gives_them_another_source),
    case!(floating_peers::etcd_with_peer_tls_gets_its_quorum),
    case!(floating_faults::a_service_never_leads_from_the_ip_to_its_node),
    case!(floating_faults::a_firewall_that_drops_inbound_connections_is_named),
    case!(floating_faults::a_bridge_without_hairpin_mode_is_named),
    case!(gate::a_node_without_its_gateway_opens_none_whatever_restarts),
    case!(gate::a_new_leader_keeps_a_working_ip_and_claims_no_successor),
    case!(gate::a_dead_node_is_named_with_its_remedy),
    case!(floating_list::every_view_shows_a_dead_ip),
    case!(floating_list::only_the_platforms_faults_count_for_the_alert),
    case!(bypass::it_is_never_green_and_moves_nothing),
    case!(bypass::a_tenant_cannot_fake_one),
    case!(bypass::untracked_packets_are_dropped_and_counted_on_every_node),
    case!(floating::a_pod_that_cannot_have_it_is_told_and_sends_nothing),
    case!(floating::the_older_pod_of_an_identity_has_it_and_only_then_overrides_an_egress),
    case!(floating::it_opens_no_port_of_a_node_nor_of_the_next_pod),
];

/// This leaves a Raft cluster of one member, which has no port certificates.
const RESTORED: &[Case<Lab>] = &[case!(restore::pools_wait_for_a_silent_agent)];

const SCOPES: &[Case<Lab>] = &[
    case!(scopes::an_ip_whose_rules_are_refused_fails_alone_and_moves_once),
    case!(scopes::a_pods_node_that_refuses_the_rules_drops_only_that_egress),
    case!(scopes::without_a_tunnel_a_node_keeps_its_floating_ip_and_leaks_nothing),
    case!(scopes::a_node_that_takes_an_ip_for_its_own_is_told_and_passes_it_on_slowly),
    case!(scopes::a_floating_ip_that_its_node_takes_works_with_a_warning),
    case!(pod_ranges::only_one_with_pods_is_exempt),
    case!(pod_ranges::a_flow_follows_its_server_into_the_cluster_and_out_of_it),
    case!(pod_ranges::the_first_pod_of_one_does_not_leave_with_its_nodes_ip),
];

const IDENTITY: &[Case<Lab>] = &[
    case!(identity::without_a_controller_each_sandbox_gets_only_its_own_pods_rights),
    case!(identity::no_install_and_no_restart_interrupts_a_pod_that_nothing_selects),
    case!(identity::a_flush_beside_a_running_agent_leaks_nothing),
    case!(flushes::a_packet_that_one_overtakes_is_dropped),
    case!(flushes::a_bridged_pod_is_held_whatever_the_kind_of_its_port),
    case!(identity::a_node_without_an_agent_stops_translating_floating_ips),
    case!(identity::only_the_connections_that_a_waiting_pod_opens_are_closed),
];

/// The first case has an unused IP. The others wait for two minutes where they need shared ports.
const REPLIES: &[Case<Lab>] = &[
    case!(replies::a_new_pod_gets_no_tuple_of_a_deleted_one),
    case!(replies::the_tuples_of_a_deleted_pod_on_the_egress_node_stay_taken),
    case!(replies::divided_blocks_and_new_pods_have_udp_after_a_failover_and_a_scan),
    case!(replies::a_port_leads_to_its_pod),
];

const STORED: &[Case<Lab>] = &[
    case!(stored::three_replicas_of_each_release_agree_and_answer_as_it_did),
    case!(stored::a_member_below_the_floor_stops_all_service_until_it_is_gone),
    case!(stored::installs_of_0_2_0_and_0_6_0_start_on_their_data),
    case!(stored::installs_of_the_other_releases_start_on_their_data),
    case!(stored::the_objects_of_each_release_rebuild_a_lost_ledger),
    case!(stored::the_checkpoint_of_each_release_starts_a_pod_without_a_leader),
];

const UNTIDY: &[Case<Lab>] = &[case!(untidy::every_ip_passes_what_a_plain_snat_passes)];

/// These bound the time of a move, with all the agents' work, or that of an `iptables-save`. Beside
/// another suite on two cores, a data plane waits four times as long for a core as it runs.
const TIMED: &[Case<Lab>] = &[
    case!(links::a_short_lease_fails_over_soon_and_empties_the_route_link),
    case!(routers::a_routers_graceful_restart_moves_nothing_and_without_a_helper_an_upgrade_does),
    case!(transactions::a_rollout_of_floating_ips_leaves_other_nodes_gaps),
    case!(bgp::the_newer_placement_wins_and_a_crash_leaves_no_route),
    case!(moves::more_than_30000_connections_survive_each_kind_of_move),
];

/// The kernel tier has more, on a kernel that allows them.
const IN_USER_NAMESPACES: &[Case<user_namespaces::Rootless>] = &[
    case!(user_namespaces::the_gateway_works_or_names_the_obstacle),
    case!(user_namespaces::an_agent_without_rights_over_the_network_says_so),
];

fn main() -> ExitCode {
    lan::main(vec![
        Suite::new("generated", UNTIDY),
        Suite::new("traffic", TRAFFIC),
        Suite::new("failover", FAILOVER),
        Suite::new("networks", NETWORKS),
        Suite::new("errors", SCOPES),
        Suite::new("releases", STORED),
        Suite::new("links_of_pods", IDENTITY),
        Suite::new("tuples", REPLIES),
        Suite::new("one_replica", RESTORED),
        // A fourth lab beside those would starve all of them on two cores.
        Suite::new("sites", SITES).alone(),
        Suite::new("one_to_one", FLOATING).alone(),
        Suite::new(ROOTLESS, IN_USER_NAMESPACES).alone(),
        Suite::new("timed", TIMED).alone(),
    ])
}
