//! The quick start on Nodes that are like kind's, and the troubleshooting of its floating IP.

use holdfast_e2e::case;
use holdfast_e2e::lan::Case;
use holdfast_e2e::manual::{Page, output};

use super::kind::KindReader;

pub const CASES: &[Case<KindReader>] = &[case!(it_ends_at_a_pod_whose_faults_can_be_traced)];

const FIREWALL: &str = "nft 'table inet firewall { chain forward {
    type filter hook forward priority filter; iifname eth0 tcp dport 80 ct state new drop; }; }'";
const CURL: &str = "curl -s --max-time 2 172.18.200.11";

fn it_ends_at_a_pod_whose_faults_can_be_traced(KindReader(reader): &mut KindReader) {
    let quick_start = Page::read("docs/quick-start.md");
    reader.follow(&quick_start);

    let cluster = &reader.cluster;
    let node = cluster.kube("get pod db-1 --output=jsonpath={.spec.nodeName}");
    let node = node["node".len()..].parse().expect("a Node's number");
    cluster.on(node, FIREWALL).expect(0);

    let page = Page::read("docs/troubleshooting.md");
    let mut wrong = Vec::new();
    for step in page
        .section("A floating IP is Hosted, but does not answer")
        .steps
    {
        let on_node = || cluster.on(node, &format!("timeout 60 {}", step.command));
        let on_lan = |script| cluster.shell(reader.checkout.path(), script);

        let ran = match step.command.split(' ').next() {
            Some("nft") => on_node(),
            Some("tcpdump") => std::thread::scope(|scope| {
                let capture = scope.spawn(on_node);
                while !capture.is_finished() {
                    assert_ne!(on_lan(CURL).code, 0, "the firewall drops it");
                }
                capture.join().expect("tcpdump ends")
            }),
            _ => on_lan(&step.command),
        };

        let printed = ran.expect(0).out;
        println!("$ {}\n{printed}", step.command);
        let shown: Vec<String> = step.shown.iter().map(|line| mask_numbers(line)).collect();
        if !output::matches(&shown, &mask_numbers(&printed)) {
            wrong.push(step.command);
        }
    }
    assert_eq!(
        wrong, [""; 0],
        "these print something else than the page shows"
    );

    cluster.on(node, "nft delete table inet firewall").expect(0);
    reader.run_on_router(CURL);
}

/// MACs, ports, Pod IPs and times differ in each run, so each word with a digit counts as the same.
fn mask_numbers(text: &str) -> String {
    let mask = |word| match word {
        "usec" | "msec" => "#",
        _ if word.contains(|it: char| it.is_ascii_digit()) => "#",
        _ => word,
    };
    let mask_line = |line| {
        let words: Vec<&str> = str::split_whitespace(line).map(mask).collect();
        words.join(" ")
    };

    let lines: Vec<String> = text.lines().map(mask_line).collect();
    lines.join("\n")
}
