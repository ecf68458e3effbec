//! Version skew: recognises an agent that is older than the last release.
//!
//! Such an agent ignores the fields that it does not know, and reports no fault. So the leader adds
//! one to its reports.

use holdfast_api::v1;

const UNSUPPORTED: &str = "the agent is older than 0.7.0, and this controller does not support it: \
                           upgrade the agent";

/// Adds the fault to the report of an agent that names no release.
///
/// COMPAT(0.7.0): that release names none either, so its fields must tell it from earlier ones.
pub fn flag_unsupported_agent(report: &mut v1::NodeReport, extension: &v1::ReportExtension) {
    // Before 0.3.0, an agent would send from a wrong source, or without the VLAN's tag.
    if !report.supports_vlans {
        UNSUPPORTED.clone_into(&mut report.trouble);
        report.lacks_rules = true;
        return;
    }

    // The later ones route correctly, so their IPs stay.
    if let Some(health) = &mut report.health
        && extension.faults.is_none()
    {
        health.warnings.push(UNSUPPORTED.to_owned());
    }
}

#[test]
fn only_an_agent_before_the_last_release_is_flagged() {
    let flag = |supports_vlans, faults| {
        let mut report = v1::NodeReport {
            supports_vlans,
            health: Some(v1::NodeHealth::default()),
            ..Default::default()
        };
        let extension = v1::ReportExtension {
            faults,
            ..Default::default()
        };
        flag_unsupported_agent(&mut report, &extension);
        (report.trouble, report.health.unwrap().warnings.concat())
    };

    assert_eq!(flag(false, None), (UNSUPPORTED.into(), String::new()));
    assert_eq!(flag(true, None), (String::new(), UNSUPPORTED.into()));
    assert_eq!(
        flag(true, Some(v1::ScopedFaults::default())),
        (String::new(), String::new())
    );
}
