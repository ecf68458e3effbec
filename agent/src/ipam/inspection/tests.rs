use std::fs::File;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::SystemTime;

use netlink_packet_route::link::LinkFlags;
use tempfile::TempDir;

use super::*;
use crate::ipam::install::Task;

const EXAMPLE: &str = include_str!("../../../../deploy/agent/example/10-pods.conflist");
/// The VERSION output of the reference plugins 1.1 to 1.5, and 1.6 or later.
const OLD: &str = r#"["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0"]"#;
const NEW: &str = r#"["0.3.1", "0.4.0", "1.0.0", "1.1.0"]"#;
const BRIDGE_NF: &str = "sys/net/bridge/bridge-nf-call-iptables";

/// A Node on which the example works.
struct Node {
    root: TempDir,
    installation: Installation,
    inspector: Inspector,
}

fn links() -> BTreeMap<u32, Link> {
    let link = |name: &str, kind: &str, master| {
        let name = name.to_owned();
        let kind = kind.to_owned();
        let alias = String::new();
        Link {
            vlan: None,
            group: 0,
            peer_namespace: None,
            name,
            kind,
            alias,
            mac: None,
            mtu: 1500,
            has_hairpin_mode: false,
            master,
            flags: LinkFlags::Up,
        }
    };
    let with_uplink = [link("pods", "bridge", None), link("eth0", "", Some(1))];
    let without = [
        link("island", "bridge", None),
        link("veth1a2b3c4d", "veth", Some(3)),
    ];
    (1..).zip(with_uplink.into_iter().chain(without)).collect()
}

impl Node {
    fn new() -> Node {
        let root = tempfile::tempdir().expect("a temporary directory");
        let at = |name| root.path().join(name);
        let installation = Installation {
            task: Task::Install,
            plugins: at("image"),
            networks: Some(at("wanted")),
            bin_dir: at("bin"),
            conf_dir: at("net.d"),
            ignored_checks: Vec::new(),
        };
        let host = Host {
            sysctls: at("sys"),
            netns: at("netns"),
            has_ipv6_services: false,
            links: || Ok(links()),
        };
        let node = Node {
            installation,
            inspector: Inspector {
                host,
                ..Inspector::default()
            },
            root,
        };
        node.write("wanted/10-pods.conflist", EXAMPLE);
        node.write("sys/net/ipv4/ip_forward", "1\n");
        node.write(BRIDGE_NF, "1\n");
        node.plugin("bridge", OLD);
        for name in PLUGINS {
            node.plugin(name, NEW);
        }
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn write(&self, name: &str, content: &str) {
        fs::create_dir_all(self.path(name).with_file_name("")).expect("a directory");
        fs::write(self.path(name), content).expect("writes");
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).expect("it is there");
    }

    /// A script that a test has just written could not be executed while another thread forks. So
    /// this is a link.
    fn plugin(&self, name: &str, versions: &str) {
        self.write(&format!("bin/.{name}"), &format!("{versions}\n"));
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/plugin");
        symlink(script, self.path(&format!("bin/{name}"))).expect("a link");
    }

    fn edit(&self, from: &str, to: &str) {
        assert!(EXAMPLE.contains(from));
        self.write("wanted/10-pods.conflist", &EXAMPLE.replace(from, to));
    }

    fn installed(&self) -> Option<String> {
        fs::read_to_string(self.path("net.d/10-pods.holdfast.conflist")).ok()
    }

    /// Runs the installation. Asserts that there is exactly one problem containing each of the
    /// texts.
    async fn expect(&mut self, expected: &[&str]) {
        let Inspection { networks, problems } = self.inspector.inspect(&self.installation).await;
        if let Some(networks) = networks {
            self.installation
                .install_networks(&networks)
                .expect("writes");
        }
        let are_alike = problems
            .iter()
            .zip(expected)
            .all(|(problem, part)| problem.contains(part));
        assert!(
            are_alike && problems.len() == expected.len(),
            "{problems:#?} are not {expected:#?}"
        );
    }
}

#[tokio::test]
async fn the_example_is_installed_with_reference_plugins_1_1_and_only_our_files_are_removed() {
    let mut node = Node::new();
    node.write("net.d/20-other.conflist", "{}");
    node.expect(&[]).await;
    assert_eq!(node.installed().as_deref(), Some(EXAMPLE));
    node.remove("wanted/10-pods.conflist");
    node.expect(&[]).await;
    assert!(node.installed().is_none() && node.path("net.d/20-other.conflist").exists());
}

#[tokio::test]
async fn a_network_that_the_node_cannot_run_replaces_nothing() {
    let mut node = Node::new();
    node.expect(&[]).await;
    for (from, to, problem) in [
        (
            "\"1.0.0\"",
            "\"1.1.0\"",
            "10-pods.conflist is not installed: cniVersion is 1.1.0, but ",
        ),
        (
            "\"name\"",
            "\"cniVersions\": [\"1.1.0\"], \"name\"",
            "bin/bridge supports only 0.1.0, ",
        ),
        ("holdfast-announce", "portmap", "bin/portmap is missing"),
        ("holdfast-ipam", "host-local", "bin/host-local is missing"),
        ("\"routes\"", "\"ranges\"", "10-pods.conflist: ipam.ranges"),
        (
            "\"bridge\": \"pods\"",
            "\"bridge\": \"br0\"",
            "the bridge br0 does not exist",
        ),
        (
            "\"bridge\": \"pods\"",
            "\"bridge\": \"island\"",
            "the bridge island has no uplink",
        ),
        (
            "\"bridge\": \"pods\"",
            "\"bridge\": \"eth0\"",
            "not a Linux bridge",
        ),
    ] {
        node.edit(from, to);
        node.expect(&[problem]).await;
        assert_eq!(node.installed().as_deref(), Some(EXAMPLE), "{to}");
    }
    node.edit(
        "\"bridge\": \"pods\"",
        "\"bridge\": \"island\", \"isGateway\": true",
    );
    node.expect(&[]).await;
}

#[tokio::test]
async fn a_plugin_is_queried_again_when_its_file_changes() {
    let mut node = Node::new();
    node.expect(&[]).await;
    node.remove("bin/bridge");
    node.write("bin/bridge", "");
    fs::set_permissions(node.path("bin/bridge"), fs::Permissions::from_mode(0o644))
        .expect("it is ours");
    node.expect(&["its mode 644 is not executable"]).await;
    assert!(node.installed().is_some());
}

#[tokio::test]
async fn a_plugin_that_cannot_be_queried_is_trusted_up_to_1_0_0() {
    let mut node = Node::new();
    node.remove("bin/bridge");
    symlink(node.path("only/on/the/node"), node.path("bin/bridge")).expect("a link");
    node.edit("\"1.0.0\"", "\"1.1.0\"");
    node.expect(&["cannot query"]).await;
    assert_eq!(node.installed(), None);
    node.write("wanted/10-pods.conflist", EXAMPLE);
    node.expect(&[]).await;
    assert!(node.installed().is_some());
}

#[tokio::test]
async fn a_file_that_sorts_first_is_reported_unless_it_leads_to_ours() {
    let mut node = Node::new();
    node.write("net.d/00-multus.conf", r#"{"type": "multus-shim"}"#);
    node.write("net.d/05-cilium.conflist.bak", "{}");
    node.expect(&[]).await;
    node.write(
        "net.d/10-flannel.conflist",
        r#"{"plugins": [{"type": "flannel"}]}"#,
    );
    node.expect(&["10-flannel.conflist sorts before 10-pods.holdfast.conflist"])
        .await;
    node.write(
        "net.d/00-multus.conf",
        r#"{"type": "multus-shim", "clusterNetwork": "/x/10-pods.holdfast.conflist"}"#,
    );
    node.expect(&[]).await;
    node.write(
        "net.d/00-multus.conf",
        r#"{"type": "multus", "delegates": [{"type": "flannel"}]}"#,
    );
    node.expect(&["makes Multus use another default network"])
        .await;
    node.write("net.d/10-pods.holdfast.conflist.cilium_bak", "{}");
    node.expect(&["cni.exclusive=false"]).await;
}

#[tokio::test]
async fn a_chained_plugin_stays_and_a_removed_one_goes() {
    let mut node = Node::new();
    let file = node.path("net.d/10-pods.holdfast.conflist");
    let list_types = || {
        let plugins = read_json(&file)["plugins"]
            .as_array()
            .cloned()
            .expect("a list");
        plugins
            .iter()
            .map(|it| it["type"].as_str().expect("text"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    node.expect(&[]).await;
    let mut chained = read_json(&file);
    chained["plugins"]
        .as_array_mut()
        .expect("a list")
        .push(serde_json::json!({"type": "mesh"}));
    fs::write(&file, chained.to_string()).expect("writes");
    node.expect(&[]).await;
    assert_eq!(
        fs::read_to_string(&file).expect("reads"),
        chained.to_string(),
        "it is not even rewritten"
    );

    let mut shorter: Value = serde_json::from_str(EXAMPLE).expect("JSON");
    shorter["plugins"]
        .as_array_mut()
        .expect("a list")
        .truncate(1);
    node.write("wanted/10-pods.conflist", &shorter.to_string());
    node.expect(&[]).await;
    assert_eq!(list_types(), "bridge mesh");
    node.installation
        .install_networks(&BTreeMap::new())
        .expect("removes");
    assert_eq!(node.path("net.d").read_dir().expect("reads").count(), 0);
}

#[tokio::test]
async fn the_copy_of_thin_multus_must_be_current_and_holds_back_an_uninstall() {
    let mut node = Node::new();
    node.expect(&[]).await;
    assert_eq!(node.installation.find_dependent_network(&PLUGINS), None);
    let copy = |node: &Node, network: &str| {
        node.write(
            "net.d/00-multus.conf",
            &format!(r#"{{"type": "multus", "delegates": [{network}]}}"#),
        );
    };
    copy(&node, EXAMPLE);
    node.expect(&[]).await;
    copy(
        &node,
        &EXAMPLE.replace(r#""type": "bridge""#, r#""type": "bridge", "mtu": 1400"#),
    );
    node.expect(&["outdated copy of 10-pods.holdfast.conflist: restart"])
        .await;
    assert_eq!(
        node.installation.find_dependent_network(&PLUGINS),
        Some(node.path("net.d/00-multus.conf"))
    );
}

#[tokio::test]
async fn directories_that_the_runtime_does_not_use_are_reported() {
    let mut node = Node::new();
    let sandbox = "netns/cni-0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f";
    for name in [sandbox, "netns/mine"] {
        node.write(name, "");
    }
    let age = |path| {
        File::open(path)
            .and_then(|it| it.set_modified(SystemTime::UNIX_EPOCH))
            .expect("it is ours");
    };
    age(node.path("netns/mine"));
    node.expect(&[]).await;
    age(node.path(sandbox));
    node.expect(&["Pods run with a network that is not in"])
        .await;
    node.inspector.is_called = true;
    node.expect(&[]).await;
    node.remove("bin/bridge");
    node.expect(&["has no plugins but Holdfast's"]).await;
}

#[tokio::test]
async fn missing_sysctls_are_reported_and_hold_nothing_back() {
    let mut node = Node::new();
    node.remove(BRIDGE_NF);
    node.write("sys/net/ipv4/ip_forward", "0\n");
    node.expect(&["load the module br_netfilter", "net.ipv4.ip_forward is 0"])
        .await;
    assert!(node.installed().is_some());
    node.installation.ignored_checks = vec![Check::Sysctls];
    node.expect(&[]).await;
}
