//! One suite beside each real CNI, on three kubelets. Holdfast is installed with its chart after the
//! CNI, and the replicas are in the CNI's network.
//!
//! The CNI's daemons are processes of the Nodes, because no image can be pulled. See
//! `tests/e2e/cluster/cni`.

mod cilium;
mod egress;
mod floating;
mod network;
mod policies;
mod power;
mod site;

use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::lan::{self, Case, Suite};

use crate::network::{Cni, HOST_ROUTING, Network, OWN_GATEWAY, SUITES};
use crate::site::Site;

const TRAFFIC: &[Case<Site>] = &[
    case!(egress::only_selected_pods_leave_from_its_ip_and_a_drain_keeps_their_connections),
    case!(floating::each_source_is_as_in_the_manuals_table),
    case!(floating::peers_see_each_others_floating_ips),
    case!(floating::it_follows_its_pod),
    case!(floating::no_service_leads_from_it_to_its_node),
    case!(egress::a_restart_of_the_agents_loses_no_packet),
];
/// The CNI makes no difference here, so only one runs it.
const STOPS: &[Case<Site>] = &[case!(
    egress::the_leader_and_the_hosting_agent_stop_together
)];
const POLICIES: &[Case<Site>] = &[
    case!(policies::ingress_rules_give_one_verdict_for_both_ips_of_a_pod),
    case!(policies::egress_rules_apply_before_snat),
    case!(policies::peers_need_a_selector_and_a_block),
];
const PROXY: &[Case<Site>] = &[case!(cilium::a_dns_rule_drops_and_counts_on_every_node)];
const BYPASS: &[Case<Site>] = &[case!(cilium::host_routing_is_never_green)];
const PAGE: &[Case<Network>] = &[case!(cilium::the_page_on_its_own_gateway)];
/// It comes last, because a Node's boot takes long.
const POWER_CUT: &[Case<Site>] = &[case!(egress::it_fails_over_and_its_node_returns)];
const POWER_CUTS: &[Case<Site>] = &[case!(power::no_pod_outruns_the_agent_in_ten_power_cuts)];

fn main() -> ExitCode {
    let name = std::env::var("HOLDFAST_CNI").expect("run this through `cargo xtask cni NAME`");
    let suites = SUITES.into_iter().filter(|(_, cni)| cni.name() == name);
    lan::main_serially(suites.map(build_suite).collect())
}

fn build_suite((name, cni): (&'static str, Cni)) -> Suite {
    let cases = match (name, cni) {
        (OWN_GATEWAY, _) => return Suite::new(name, PAGE),
        (HOST_ROUTING, _) => vec![BYPASS],
        (_, Cni::Flannel) => vec![TRAFFIC, STOPS, POWER_CUT, POWER_CUTS],
        (_, Cni::Calico) => vec![TRAFFIC, POLICIES, POWER_CUT, POWER_CUTS],
        // Its settings make no difference to the order of a boot.
        (_, Cni::Cilium([])) => vec![TRAFFIC, POLICIES, PROXY, POWER_CUT, POWER_CUTS],
        (_, Cni::Cilium(_)) => vec![TRAFFIC, POLICIES, PROXY, POWER_CUT],
    };
    Suite::new(name, &cases.concat())
}
