//! The manual's page on VMs. The test does what KubeVirt's controllers would: it makes the claim
//! and the launcher Pods.

use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Command;

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::workloads::{is_reachable, pod};
use holdfast_test_support::run;
use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, sockopt};
use serde_json::{Value, json};

use crate::multus::{addresses, apply};
use crate::pods::{Pods, until};

const ADDRESS: &str = "10.89.0.100";
const CLAIM: &str = "db.lan";

/// Captures ARP at the LAN's router.
struct ArpCapture(OwnedFd);

impl ArpCapture {
    fn start() -> ArpCapture {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket::socket(
            AddressFamily::Packet,
            SockType::Raw,
            flags,
            SockProtocol::EthAll,
        )
        .expect("root");
        let mut lan = nix::ifaddrs::getifaddrs()
            .expect("Linux lists them")
            .filter(|it| it.interface_name == "lan");
        let lan = lan
            .find_map(|it| it.address?.as_link_addr().copied())
            .expect("the LAN exists");
        socket::bind(socket.as_raw_fd(), &lan).expect("binds");
        socket::setsockopt(&socket, sockopt::RcvBufForce, &(256 << 20)).expect("root may set it");
        ArpCapture(socket)
    }

    /// The numbers of probes for the VM's IP, and of announcements of it.
    fn count(self) -> (usize, usize) {
        let address = ADDRESS.parse::<Ipv4Addr>().expect("an IP").octets();
        let mut frame = [0; 42];
        let mut probes = 0;
        let mut announcements = 0;
        while socket::recv(self.0.as_raw_fd(), &mut frame, MsgFlags::empty()).is_ok() {
            if frame[12..14] == [0x08, 0x06] && frame[38..42] == address {
                probes += usize::from(frame[28..32] == [0; 4]);
                announcements += usize::from(frame[28..32] == address);
            }
        }
        (probes, announcements)
    }
}

/// Makes a launcher Pod of the VirtualMachineInstance with this UID. A migration's target is named
/// after the migration.
fn launch(cluster: &Cluster, name: &str, node: &str, instance: &str) {
    let mut launcher = cluster.in_networks("multus", pod(name, "", node));
    let claim = (name != "vm-unclaimed").then_some(CLAIM);
    let networks = json!([{"name": "vms", "namespace": "default", "interface": "pod1f2e3d4c5b6", "ipam-claim-reference": claim}]);
    launcher["metadata"] = json!({
        "name": name,
        "labels": {"kubevirt.io": "virt-launcher", "kubevirt.io/created-by": instance, "vm.kubevirt.io/name": "db"},
        "annotations": {"kubevirt.io/domain": "db", "k8s.v1.cni.cncf.io/networks": networks.to_string()},
        "ownerReferences": [{
            "apiVersion": "kubevirt.io/v1", "kind": "VirtualMachineInstance", "name": "db", "uid": instance, "controller": true,
        }],
    });
    if name.starts_with("vm-migration") {
        launcher["metadata"]["labels"]["kubevirt.io/migrationJobUID"] =
            json!(format!("uid-of-{name}"));
        launcher["metadata"]["annotations"]["kubevirt.io/migrationJobName"] = json!(name);
    }
    launcher["spec"]["restartPolicy"] = json!("Never");
    cluster.apply(&[launcher]);
}

/// Returns the probes and the announcements of its start.
async fn start(cluster: &Cluster, name: &str, node: &str, instance: &str) -> (usize, usize) {
    let capture = ArpCapture::start();
    launch(cluster, name, node, instance);
    assert_eq!(addresses(cluster, name).await, [ADDRESS]);
    capture.count()
}

/// A launcher exits when its VM has left, and its Pod object stays.
fn finish(cluster: &Cluster, name: &str) {
    cluster.kube(&format!(
        r#"patch pod {name} --patch {{"spec":{{"activeDeadlineSeconds":1}}}}"#
    ));
}

fn read_status(cluster: &Cluster) -> Value {
    serde_json::from_str::<Value>(&cluster.kube(&format!("get ipamclaim {CLAIM} -o json")))
        .expect("JSON")["status"]
        .take()
}

/// Waits until only these Pods have the IP. The claim names the first.
async fn expect_holders(replicas: &Pods, pods: &[&str]) {
    until(&format!("only {pods:?} have the IP"), async || {
        let attached = replicas.attachments("vm-").await;
        let owner = read_status(&replicas.cluster)["ownerPod"]["name"].take();
        attached.len() == pods.len()
            && pods
                .iter()
                .all(|pod| attached.iter().any(|it| it.pod == format!("default/{pod}")))
            && owner.as_str() == pods.first().copied()
    })
    .await;
}

pub async fn a_vm_keeps_its_ip_through_restarts_and_migrations(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    cluster.install_multus();
    let page = include_str!("../../../../docs/virtual-machines.md");
    let example = page
        .split("```yaml\n")
        .nth(1)
        .and_then(|it| it.split("```").next())
        .expect("a block");
    apply(cluster, &example.replace("br1", "pods"));
    let metadata = json!({"name": CLAIM});
    let spec = json!({"network": "vms", "interface": ""});
    cluster.apply(&[
        json!({"apiVersion": "k8s.cni.cncf.io/v1alpha1", "kind": "IPAMClaim", "metadata": metadata, "spec": spec}),
    ]);
    until("the claim has its IP", async || {
        read_status(cluster)["ips"] == json!([format!("{ADDRESS}/24")])
    })
    .await;

    // A VM that is older than its claim would take its own IP along.
    launch(cluster, "vm-unclaimed", "node1", "instance-0");
    assert_ne!(addresses(cluster, "vm-unclaimed").await, [ADDRESS]);
    launch(cluster, "vm-migration-refused", "node2", "instance-0");
    replicas
        .says("vm-migration-refused", &["vm-unclaimed", "restart the VM"])
        .await;
    cluster.kube("delete pod vm-migration-refused");
    cluster.kube("delete pod vm-unclaimed");

    for (name, node, instance) in [
        ("vm-first", "node1", "instance-1"),
        ("vm-second", "node2", "instance-2"),
    ] {
        cluster.kube("delete pod vm-first --ignore-not-found");
        expect_holders(replicas, &[]).await;
        let (probes, announcements) = start(cluster, name, node, instance).await;
        assert!(
            probes > 0 && announcements > 0 && is_reachable(ADDRESS),
            "{probes} and {announcements}"
        );
    }
    // Neither the VM's next instance nor another VM's migration may join.
    for name in ["vm-early", "vm-migration-of-another"] {
        launch(cluster, name, "node3", "instance-3");
    }
    for name in ["vm-early", "vm-migration-of-another"] {
        replicas
            .says(name, &["still in use", "default/vm-second"])
            .await;
    }
    cluster.kube("delete pod vm-early vm-migration-of-another");

    assert_eq!(
        start(cluster, "vm-migration-aborted", "node1", "instance-2").await,
        (0, 0)
    );
    cluster.kube("delete pod vm-migration-aborted");
    expect_holders(replicas, &["vm-second"]).await;
    assert_eq!(
        start(cluster, "vm-migration-1", "node3", "instance-2").await,
        (0, 0)
    );
    expect_holders(replicas, &["vm-second", "vm-migration-1"]).await;
    let explained = replicas
        .holdfast(&format!("explain ipamclaim {CLAIM}"))
        .expect(0)
        .out;
    assert!(
        [ADDRESS, "vm-second", "vm-migration-1"]
            .iter()
            .all(|it| explained.contains(it)),
        "{explained}"
    );
    finish(cluster, "vm-second");
    expect_holders(replicas, &["vm-migration-1"]).await;

    assert_eq!(
        start(cluster, "vm-migration-2", "node1", "instance-2").await,
        (0, 0)
    );
    replicas.cluster.cut_power(3);
    let cluster = &replicas.cluster;
    cluster.kube("wait --for=condition=Ready=Unknown --timeout=120s node/node3");
    until("the Node is fenced", async || {
        replicas.holdfast("node fence node3").code == 0
    })
    .await;
    expect_holders(replicas, &["vm-migration-2"]).await;
    // No VM has announced itself, so the router still has the first source's MAC address.
    run(Command::new("ip").args(["neighbour", "flush", "to", ADDRESS])).expect(0);
    assert!(is_reachable(ADDRESS));
    let explained = replicas
        .holdfast("explain pod vm-migration-2")
        .expect(0)
        .out;
    assert!(explained.contains(CLAIM), "{explained}");
    assert_eq!(
        cluster.kube("get events --field-selector=reason=DuplicateAddress --output=name"),
        ""
    );
    cluster.kube("delete pod vm-migration-1 --force");
    replicas.cluster.power_on(3);

    let cluster = &replicas.cluster;
    cluster.kube("delete pod vm-migration-2");
    expect_holders(replicas, &[]).await;
    cluster.kube(&format!("delete ipamclaim {CLAIM}"));
    until("the IP is free", async || {
        replicas
            .holdfast(&format!("explain {ADDRESS}"))
            .out
            .contains("is free")
    })
    .await;
    replicas.all_ready();
}
