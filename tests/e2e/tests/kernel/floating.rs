//! A floating IP from a pool with a VLAN.

use std::io;
use std::net::UdpSocket;
use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::floating::schedule_pod;
use holdfast_e2e::lab::host::Host::{Outside, Pod, Router};
use holdfast_e2e::lab::host::{V4, ip};
use holdfast_e2e::lab::route::PORT;
use holdfast_e2e::lab::wait::until;
use serde_json::json;

use crate::expect_source_of_guest_pod;
use crate::guest::Guest;

const POOL: &str = "tagged";
const ADDRESS: &str = "172.31.30.20";
const NODE_MAC: &str = "02:88:00:00:00:06";
/// Answers each datagram with its source IP. The test cannot hold a socket inside the guest.
const SERVER: &str = "
    $socket = IO::Socket::INET->new(LocalPort => shift, Proto => q(udp)) or die $!;
    $socket->send($socket->peerhost) while $socket->recv($request, 1)";

pub fn both_directions_use_the_vlan_of_its_pool(guest: &mut Guest) {
    // Only the VLAN's gateway may bring the IP's packets, and not the Node's default route.
    Router.shell(&format!(
        "nft 'add table inet untagged
              add chain inet untagged guard {{ type filter hook forward priority 0; }}
              add rule inet untagged guard ether saddr {NODE_MAC} ip saddr {ADDRESS} drop'"
    ));
    let server = guest.shell(&format!(
        "nsenter --net=/run/netns/pod6a perl -MIO::Socket::INET -e '{SERVER}' {PORT} \
             &> /run/server.log &
         echo $!"
    ));
    declare_pool_and_pod(guest);
    guest.start_agent(6, "hosting floating IPs");

    expect_source_of_guest_pod(guest, Some(ip(ADDRESS)));
    let client = Outside.addresses()[V4].to_string();
    drop(until(
        "the Pod sees the real client",
        query_source,
        |seen| seen.as_ref().is_ok_and(|seen| *seen == client),
    ));

    guest.shell(&format!("kill {server}"));
    Router.shell("nft delete table inet untagged");
}

fn declare_pool_and_pod(guest: &Guest) {
    let objects = &guest.lab.objects;
    let subnet = json!({"gateway": "172.31.30.1", "prefixLength": 24, "vlan": 30});
    let opt_in = json!({"metadata": {"annotations": {"holdfast.dev/floating": "true"}}});
    objects.create_pool(POOL, ADDRESS, ADDRESS, Some(subnet));
    objects.patch(Kind::ExternalIpPool, POOL, &opt_in);
    guest.confine_pool(POOL);

    let pod = Pod(6, 'a');
    let metadata = json!({"name": "lone", "annotations": {"holdfast.dev/floating-ip-pools": POOL}});
    schedule_pod(&guest.lab, pod, metadata);
    objects.report_addresses("lone", &pod.addresses()[..1]);
}

/// Asks the Pod from outside which source it sees. Only a reply from the floating IP counts.
fn query_source() -> io::Result<String> {
    let client = Outside.enter(|| UdpSocket::bind((Outside.addresses()[V4], 0)))?;
    client.set_read_timeout(Some(Duration::from_millis(500)))?;
    client.connect((ip(ADDRESS), PORT))?;
    client.send(b"?")?;

    let mut reply = [0; 64];
    let length = client.recv(&mut reply)?;
    Ok(String::from_utf8_lossy(&reply[..length]).into_owned())
}
