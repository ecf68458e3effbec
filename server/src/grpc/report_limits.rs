//! Bounds the texts and lists of an agent's report, which the leader keeps and may show in a status.

use std::collections::BTreeMap;

use holdfast_api::v1;

/// The maximum characters in a reason, and the maximum bytes in a name.
const TEXT_MAX: usize = 512;
const WARNINGS_MAX: usize = 8;
/// The maximum number of BGP sessions shown for a Node. It usually has two.
const BGP_PEERS_MAX: usize = 64;
/// The maximum number of IPs or pools in one list. A Node hosts at most 510 IPs, but also reports
/// on each pool and on the IPs that its Pods use.
const ITEMS_MAX: usize = 16_384;

pub fn sanitize_report(report: &mut v1::NodeReport) {
    sanitize_reason(&mut report.trouble);
    for hosted in &mut report.carried {
        sanitize_reason(&mut hosted.obstacle);
    }
    let Some(health) = &mut report.health else {
        return;
    };

    sanitize_faults(&mut health.unserved_pools);
    sanitize_faults(&mut health.gateway_faults);
    sanitize_faults(&mut health.floating_faults);
    sanitize_names(&mut health.routed_pools);
    sanitize_names(&mut health.lan_pools);
    sanitize_reason(&mut health.ipv4_fault);
    sanitize_reason(&mut health.ipv6_fault);
    sanitize_reason(&mut health.unknown_pod_range);

    health.warnings.truncate(WARNINGS_MAX);
    health.warnings.iter_mut().for_each(sanitize_reason);

    health.bgp_peers.truncate(BGP_PEERS_MAX);
    for peer in &mut health.bgp_peers {
        sanitize_reason(&mut peer.address);
        sanitize_reason(&mut peer.state);
        sanitize_reason(&mut peer.error);
    }
}

/// The leader limits the lists of leases, epochs and sandboxes when it parses their IPs.
pub fn sanitize_extension(extension: &mut v1::ReportExtension) {
    if let Some(faults) = &mut extension.faults {
        sanitize_faults(&mut faults.ips);
        sanitize_reason(&mut faults.tunnel);
        sanitize_names(&mut faults.pools_without_tunnel);
    }

    if let Some(mappings) = &mut extension.mappings {
        mappings.digests.truncate(ITEMS_MAX);
        sanitize_names(&mut mappings.pools_in_probing);
        sanitize_names(&mut mappings.ips_without_interface);

        mappings
            .warnings
            .retain(|warning| is_name(&warning.address));
        mappings.warnings.truncate(ITEMS_MAX);
        for warning in &mut mappings.warnings {
            sanitize_reason(&mut warning.message);
        }
    }

    if let Some(sandboxes) = &mut extension.sandboxes {
        sandboxes
            .addresses
            .retain(|sandbox| is_name(&sandbox.pod_uid));
    }
}

fn sanitize_reason(reason: &mut String) {
    let printable = reason.chars().filter(|character| !character.is_control());
    *reason = printable.take(TEXT_MAX).collect();
}

/// A name that fails this is dropped, because a truncated one might be another object's.
fn is_name(name: &str) -> bool {
    name.len() <= TEXT_MAX && !name.contains(char::is_control)
}

fn sanitize_names(names: &mut Vec<String>) {
    names.retain(|name| is_name(name));
    names.truncate(ITEMS_MAX);
    names.shrink_to_fit();
}

/// Bounds a map from pools or IPs to reasons.
fn sanitize_faults(faults: &mut BTreeMap<String, String>) {
    faults.retain(|name, _| is_name(name));
    while faults.len() > ITEMS_MAX {
        faults.pop_last();
    }
    faults.values_mut().for_each(sanitize_reason);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_extension(name: &str, reason: &str, items: usize) -> v1::ReportExtension {
        let names: Vec<String> = (0..items).map(|nth| format!("{name}{nth:05}")).collect();
        let mut extension = v1::ReportExtension::default();

        let faults = extension.faults.get_or_insert_default();
        faults.pools_without_tunnel.clone_from(&names);
        let mappings = extension.mappings.get_or_insert_default();
        mappings.digests = vec![1; items];
        mappings.pools_in_probing.clone_from(&names);
        mappings.ips_without_interface.clone_from(&names);
        for name in names {
            reason.clone_into(&mut faults.tunnel);
            faults.ips.insert(name.clone(), reason.to_owned());
            mappings.warnings.push(v1::FloatingWarning {
                address: name,
                message: reason.to_owned(),
            });
        }
        extension
    }

    fn sanitized(mut extension: v1::ReportExtension) -> v1::ReportExtension {
        sanitize_extension(&mut extension);
        extension
    }

    #[test]
    fn an_extension_is_cut_to_the_longest_lists_and_reasons() {
        let too_many = build_extension("ip", "down", ITEMS_MAX + 1);
        assert_eq!(
            sanitized(too_many),
            build_extension("ip", "down", ITEMS_MAX)
        );

        let longest = "x".repeat(TEXT_MAX);
        let too_long = build_extension("ip", &format!("\n{longest}y"), 2);
        assert_eq!(sanitized(too_long), build_extension("ip", &longest, 2));
    }

    #[test]
    fn an_extension_loses_the_items_whose_names_are_too_long() {
        let mut expected = build_extension("", "", 0);
        expected.mappings.get_or_insert_default().digests = vec![1; 2];
        let too_long = build_extension(&"x".repeat(TEXT_MAX), "", 2);
        assert_eq!(sanitized(too_long), expected);
    }

    #[test]
    fn the_faults_of_gateways_and_floating_ips_lose_their_control_characters() {
        let build_report = |reason: &str| {
            let mut report = v1::NodeReport::default();
            let health = report.health.get_or_insert_default();
            health.gateway_faults.insert("lan".into(), reason.into());
            health
                .floating_faults
                .insert("10.0.0.1".into(), reason.into());
            health.unknown_pod_range = reason.into();
            report
        };

        let mut report = build_report("do\nwn");
        sanitize_report(&mut report);
        assert_eq!(report, build_report("down"));
    }
}
