//! Follows an egress IP from the leader's assignment to the agent's pass in the debug log.

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::{MAIN, V4};
use holdfast_e2e::lab::wait::until;

pub fn it_follows_an_assignment_and_a_pass(lab: &mut Lab) {
    lab.agent(2).start(&["--log-level=debug"], &[]);
    lab.replicas.set_options(&["--log-level=debug"]);
    lab.expect_sessions();
    lab.main_egress_on(2);

    let address = MAIN[V4].to_string();
    let leader = lab.replicas.group.leader();
    expect_line(
        || lab.replicas.log(leader),
        &[
            r#""name":"placement""#,
            "assigning the IP",
            address.as_str(),
            "node2",
        ],
    );

    for [message, field] in [
        ["starting a pass", address.as_str()],
        ["claiming an IP", address.as_str()],
        ["reconciled the nftables rules", "has_changed=true"],
        ["reconciled the addresses", "has_changed=true"],
        ["hosting egress IPs", address.as_str()],
        ["finished the pass", "took="],
        // A pass at rest says that it has changed nothing.
        ["starting a pass", "is_settled=true"],
        ["reconciled the nftables rules", "has_changed=false"],
    ] {
        expect_line(|| lab.agent(2).log(), &["pass{node=node2 ", message, field]);
    }
}

#[track_caller]
fn expect_line(read_log: impl FnMut() -> Vec<String>, texts: &[&str]) {
    until(&format!("a line has {texts:?}"), read_log, |log| {
        log.iter()
            .any(|line| texts.iter().all(|text| line.contains(text)))
    });
}
