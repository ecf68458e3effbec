//! The README and the task pages, run as written on one cluster, in the order in which the README
//! leads through them.
//!
//! Each case begins with an installed controller, and the pages turn on what they need.

mod egress;
mod install;
pub mod kind;
pub mod power;
pub mod quick_start;

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::checkout;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_e2e::manual::{Page, Terminal};
use holdfast_test_support::{binary, run};
use tempfile::TempDir;

use crate::multus::add_second_interfaces;

pub const CASES: &[Case<Reader>] = &[
    case!(async install::three_commands_lead_from_its_install_to_its_egress_ip),
    case!(egress::the_pages_on_the_gateway),
    case!(egress::the_page_on_bgp),
    case!(the_pages_on_multus_networks),
    case!(the_pages_on_the_default_network),
];

/// The pages' web server beyond the router. `cluster/lan` gives the router this address.
const OUTSIDE: &str = "198.51.100.1:80";
const MULTUS_NETWORK: &str = "/etc/cni/net.d/05-multus.conflist";

/// Someone with a checkout, who has installed the controller as the install page says.
pub struct Reader {
    cluster: Cluster,
    checkout: TempDir,
}

impl Fixture for Reader {
    fn start(directory: PathBuf) -> Reader {
        let reader = Reader::without_holdfast(directory);
        install::install(&reader);
        reader
    }
}

impl Reader {
    fn without_holdfast(directory: PathBuf) -> Reader {
        let write_image = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/kubelet/manual/busybox");
        // A Node imports its images by name, so this one replaces that in `busybox.tar`.
        run(Command::new(write_image).arg(directory.join("images/manual.tar"))).expect(0);
        let cluster = Cluster::without_nodes(directory).with_ordinary_nodes();

        start_web_server(OUTSIDE);

        // `cargo install` leaves `target` behind, and the install page links the kubectl plugin.
        let checkout = checkout();
        std::fs::create_dir(checkout.path().join("target")).expect("a directory");
        std::os::unix::fs::symlink(binary(), cluster.directory.join("bin/kubectl-holdfast"))
            .expect("a link");

        Reader { cluster, checkout }
    }

    fn open_terminal(&self) -> Terminal<'_> {
        Terminal::new(&self.cluster, self.checkout.path())
    }

    #[track_caller]
    fn follow(&self, page: &Page) {
        let mut terminal = self.open_terminal();
        terminal.follow(page);
        terminal.finish();
    }

    /// Runs a script on the LAN's router, which is also where the reader works.
    #[track_caller]
    fn run_on_router(&self, script: &str) {
        self.cluster.shell(self.checkout.path(), script).expect(0);
    }

    #[track_caller]
    fn run_on_all_nodes(&self, script: &str) {
        for node in NODES {
            self.cluster.on(node, script).expect(0);
        }
    }
}

fn start_web_server(address: &str) {
    let server = TcpListener::bind(address).expect("the LAN is new");
    std::thread::spawn(move || {
        server
            .incoming()
            .flatten()
            .for_each(|client| drop(reply_with_source(&client)));
    });
}

fn reply_with_source(mut client: &TcpStream) -> std::io::Result<()> {
    // Closing a connection with unread data would reset it.
    for line in BufReader::new(client).lines() {
        if line?.is_empty() {
            break;
        }
    }

    write!(
        client,
        "HTTP/1.0 200 OK\r\n\r\n{}\n",
        client.peer_addr()?.ip()
    )
}

fn the_pages_on_multus_networks(reader: &Reader) {
    // The pages' prerequisites: Multus as the Nodes' first network, and a second interface on the
    // LAN.
    reader.cluster.install_multus();
    reader.run_on_all_nodes(&format!(
        "cp /run/networks/multus/pods.conflist {MULTUS_NETWORK}"
    ));
    add_second_interfaces(&reader.cluster);

    let mut terminal = reader.open_terminal();
    for page in [
        "docs/multus.md",
        "docs/operator-pods.md",
        "docs/virtual-machines.md",
    ] {
        terminal.follow(&Page::read(page));
    }

    // These Pods need Multus for their DEL.
    reader.cluster.kube("delete statefulsets,deployments --all");
    reader.cluster.kube("delete pods --all --now");
    reader.run_on_all_nodes(&format!("rm {MULTUS_NETWORK}; ip link delete eth1"));
    terminal.finish();
}

fn the_pages_on_the_default_network(reader: &Reader) {
    // The page's example has a case of its own, in `install`.
    let (_example, rest) =
        Page::read("docs/cni-ipam.md").split_at("Use it for the default Pod network");
    let (setup, removal) = rest.split_at("Uninstall");
    let (stateful_set, stateful_set_removal) =
        Page::read("docs/statefulset-ips.md").split_at("Remove the example");
    let mut terminal = reader.open_terminal();

    terminal.follow(&setup);
    terminal.follow(&stateful_set);
    terminal.follow(&Page::read("docs/reference/pools.md"));
    terminal.follow(&stateful_set_removal);
    terminal.follow(&Page::read("docs/multi-tenancy.md"));
    terminal.follow(&removal);

    terminal.finish();
}
