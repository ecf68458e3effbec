//! The cases. Each finds a lab without Egresses, and the frames that it causes are judged after it.

mod addresses;
mod connections;
mod fencing;
mod leases;
mod operation;
mod scale;
mod selection;
mod sources;

use super::lab::Lab;

type Case = (&'static str, fn(&mut Lab));

macro_rules! named {
    ($($module:ident::$case:ident,)*) => {
        &[$((concat!(stringify!($module), "::", stringify!($case)), $module::$case as fn(&mut Lab)),)*]
    };
}

pub const ALL: &[Case] = named![
    sources::every_pod_leaves_by_every_node,
    sources::traffic_within_and_into_the_cluster_is_untouched,
    sources::the_destination_counts_after_dnat_and_may_be_excepted,
    sources::packets_of_1500_bytes_pass_the_tunnel,
    sources::an_egress_address_answers_only_echo,
    sources::bandwidth_limits_what_pods_send,
    selection::a_pod_that_is_no_longer_selected_loses_the_address,
    selection::the_next_pod_with_an_address_inherits_nothing,
    selection::the_older_of_two_egresses_wins,
    selection::nothing_leaves_while_an_egress_is_unplaced,
    selection::an_unknown_pod_passes_or_is_held,
    addresses::a_pod_uses_the_first_placed_address_of_its_family,
    addresses::a_static_address_is_carried_by_the_one_node_that_has_it,
    addresses::an_address_that_a_foreign_host_answers_for_is_not_taken,
    addresses::traffic_leaves_by_the_gateway_of_its_pool,
    addresses::a_vlan_and_an_unknown_subnet_are_refused,
    addresses::a_pool_does_not_take_a_static_address_from_its_node,
    addresses::a_refused_address_fails_alone_and_a_dead_link_withdraws_its_node,
    connections::all_survive_a_drain,
    connections::a_former_egress_node_forwards_no_reply,
    connections::those_that_have_their_own_port_survive_a_power_cut,
    connections::those_of_a_bridged_pod_within_its_lan_are_left_alone,
    operation::an_upgrade_moves_nothing_and_loses_no_packet,
    operation::the_lease_of_a_restart_outlasts_its_leader,
    operation::an_agent_gives_up_if_cordoned_or_told_to,
    operation::other_marks_tables_and_ports_replace_the_former_ones,
    operation::what_somebody_deletes_is_repaired,
    operation::cleanup_and_uninstall_leave_a_node_as_it_was,
    operation::verbs_and_metrics_show_what_is_realised,
    leases::no_address_lapses_when_leaders_are_killed,
    leases::without_a_quorum_addresses_are_dropped_or_kept,
    leases::a_kept_address_is_not_taken_while_its_node_answers,
    leases::placements_stay_when_half_of_the_agents_vanish,
    leases::wrong_clocks_lengthen_no_lease,
    fencing::random_faults_never_give_an_address_two_nodes,
    scale::many_egresses_rest_and_fail_over,
];
