//! The pages on egress IPs. The cases supply only what a page lists as a prerequisite, such as a
//! router.

use std::process::Command;

use holdfast_e2e::manual::{Page, Terminal};
use holdfast_test_support::Process;

use super::{Reader, start_web_server};

const GATEWAY_PAGE: &str = "docs/egress-gateway.md";
/// The Nodes that the page on BGP puts into its rack.
const RACK: [usize; 2] = [1, 2];

pub fn the_pages_on_the_gateway(reader: &Reader) {
    let (setup, removal) = Page::read(GATEWAY_PAGE).split_at("Remove");
    let mut terminal = reader.open_terminal();

    terminal.follow(&setup);
    let variables = reader
        .cluster
        .kube("-n holdfast set env daemonset/holdfast-agent --list");

    // keepalived adds its VIP in this way.
    reader
        .cluster
        .on(2, "ip address add 10.88.0.25/32 dev pods")
        .expect(0);
    terminal.follow(&Page::read("docs/load-balancers.md"));
    reader
        .cluster
        .on(2, "ip address delete 10.88.0.25/32 dev pods")
        .expect(0);

    troubleshoot_mistakes(reader, &mut terminal);
    terminal.follow(&removal);

    terminal.finish();
    assert!(
        variables.contains("HOLDFAST_EGRESS_EXCEPT="),
        "the page's values must reach the agents: {variables}"
    );
}

/// Makes the mistakes whose symptoms the troubleshooting page shows, and runs the commands that
/// show them.
fn troubleshoot_mistakes(reader: &Reader, terminal: &mut Terminal<'_>) {
    let mistakes = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/kubelet/manual/mistakes.yaml"
    );
    let mut page = Page::read("docs/troubleshooting.md");
    page.steps.retain(|step| !step.shown.is_empty());
    assert!(!page.steps.is_empty(), "the page shows no output");

    reader.cluster.kubectl(&["apply", "-f", mistakes]).expect(0);
    // Only a Pod that runs can leave with the wrong source IP.
    reader
        .cluster
        .kube("-n shop wait pod/cart --for=condition=Ready --timeout=2m");
    terminal.follow(&page);
    reader
        .cluster
        .kubectl(&["delete", "-f", mistakes])
        .expect(0);
}

pub fn the_page_on_bgp(reader: &Reader) {
    // The page needs the gateway, but not the example of the gateway's page.
    let mut gateway = Page::read(GATEWAY_PAGE);
    gateway
        .steps
        .retain(|step| !step.command.contains("billing"));
    let (setup, verification) = Page::read("docs/bgp.md").split_at("Verify");
    let mut terminal = reader.open_terminal();

    change_rack_addresses(reader, "add");
    start_web_server("203.0.113.1:80");
    terminal.follow(&gateway.section("Set it up"));

    terminal.follow(&setup);
    let _router = start_bird(reader);
    terminal.follow(&verification);

    terminal.follow(&gateway.section("Remove"));
    change_rack_addresses(reader, "delete");
    terminal.finish();
}

/// Adds or deletes the addresses that the page on BGP gives to the router, the web server and the
/// rack's Nodes.
fn change_rack_addresses(reader: &Reader, verb: &str) {
    for address in [
        "10.51.0.254/24 dev lan",
        "fd51::fe/64 dev lan",
        "203.0.113.1/32 dev lo",
    ] {
        reader.run_on_router(&format!("ip address {verb} {address}"));
    }

    for node in RACK {
        for address in [format!("10.51.0.{node}/24"), format!("fd51::{node}/64")] {
            reader
                .cluster
                .on(node, &format!("ip address {verb} {address} dev pods"))
                .expect(0);
        }
    }
}

/// Starts BIRD on the router with the page's lines, repeated for each Node and for IPv6.
fn start_bird(reader: &Reader) -> Process {
    let page = include_str!("../../../../../docs/bgp.md");
    let (_, rest) = page
        .split_once("# BIRD on the router\n")
        .expect("the page has the block");
    let (ipv4, _) = rest.split_once("```").expect("the block ends");
    let ipv6 = ipv4
        .replace("ipv4", "ipv6")
        .replace("198.51.100.0/24{32,32}", "2001:db8::/64{128,128}");

    let mut config =
        "router id 10.51.0.254; protocol device {} protocol kernel { ipv4 { export all; }; }\n"
            .to_owned();
    for node in RACK {
        config += &ipv4
            .replace("node1", &format!("node{node}"))
            .replace("10.51.0.1", &format!("10.51.0.{node}"));
        config += &ipv6
            .replace("node1", &format!("node{node}_v6"))
            .replace("10.51.0.1", &format!("fd51::{node}"));
    }

    let directory = &reader.cluster.directory;
    std::fs::write(directory.join("bird.conf"), config).expect("writes");
    Process::start(
        Command::new("/usr/sbin/bird")
            .args(["-f", "-c", "bird.conf", "-s", "bird.ctl"])
            .current_dir(directory),
    )
}
