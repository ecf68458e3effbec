//! The install page and the IPAM plugin's example, from a cluster without Holdfast.

use holdfast_e2e::manual::Page;

use super::Reader;

pub fn install(reader: &Reader) {
    let cluster = &reader.cluster;
    reader.follow(&Page::read("docs/install.md").section("Install with Helm"));

    assert_eq!(
        cluster
            .kube("-n holdfast get statefulset/holdfast --output=jsonpath={.status.readyReplicas}"),
        "3"
    );
    assert_eq!(
        cluster.kube("-n holdfast get daemonsets --output=name"),
        "",
        "no Node's networking may change"
    );
}

pub async fn three_commands_lead_from_its_install_to_its_egress_ip(reader: &Reader) {
    let page = Page::read("docs/cni-ipam.md");
    let example = page.section("Run the example");
    assert!(
        example.steps.len() <= 3,
        "it takes {} commands",
        example.steps.len()
    );

    let file = include_str!("../../../../../deploy/example-db.yaml");
    let (_comment, manifest) = file.split_once('\n').expect("several lines");
    assert!(
        page.section("Example").steps[0].command.contains(manifest),
        "the page shows another manifest"
    );

    reader.follow(&example);
    let ips: Vec<String> = reader
        .cluster
        .example_ips()
        .await
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(ips, ["10.88.100.10", "10.88.100.11", "10.88.100.12"]);

    let mut terminal = reader.open_terminal();
    terminal.follow(&Page::read("docs/install.md").section("Verify"));
    terminal.follow(&Page::read("docs/operations/history.md"));
    terminal.follow(&page.section("Remove the example"));
    terminal.finish();
}
