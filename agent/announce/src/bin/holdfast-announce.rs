//! `holdfast-announce`: a chained CNI plugin that probes for a Pod's IPs, and then sends gratuitous
//! ARP and neighbour advertisements for them.
//!
//! A rescheduled Pod keeps its IPs but gets a new MAC address, so its neighbours' caches are stale.
//! An IPAM plugin cannot announce the IPs, because it runs before they are on the interface.
//! Announcing an IP that another host has would take that host's traffic.

use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use holdfast_announce::probe::{Hosts, probe};
use holdfast_announce::{Frame, Lan, frame};
use holdfast_cni::{Call, Code, Command, Conflict, Directory, Error, variable};
use ipnet::IpNet;
use nix::sched::{CloneFlags, setns};
use serde_json::Value;

/// The default of `probeTimeoutMs`. A host on a LAN answers within a few milliseconds.
const PROBE_MS: u64 = 100;
/// The longest `probeTimeoutMs`, which is more than the whole procedure of RFC 5227 takes.
const PROBE_MS_MAX: u64 = 10_000;

fn main() -> ExitCode {
    holdfast_cni::run(|call| {
        if call.command == Command::Add {
            handle_add(call).map(Some)
        } else {
            Ok(None)
        }
    })
}

fn handle_add(call: &Call) -> Result<Value, Error> {
    let interface = variable("CNI_IFNAME")?;
    let netns = variable("CNI_NETNS")?;
    let addresses: Vec<IpAddr> = call
        .previous_addresses(&interface)?
        .iter()
        .map(IpNet::addr)
        .collect();
    let directory = Directory(
        call.field::<Option<PathBuf>>(&["agentDir"])?
            .unwrap_or(Directory::DEFAULT.into()),
    );
    let wait = read_probe_timeout(call)?;
    if is_migration_target(&directory) {
        if let Err(error) = silence_link(&netns, &interface) {
            eprintln!(
                "cannot keep {interface} of a migration's target from answering ARP: {error}"
            );
        }
        return Ok(call.config["prevResult"].clone());
    }
    let hosts = probe_and_announce(&netns, &interface, &addresses, wait).map_err(|error| {
        Code::Io.because(format!(
            "cannot announce addresses on {interface} in {netns}: {error}"
        ))
    })?;
    if hosts.is_empty() {
        Ok(call.config["prevResult"].clone())
    } else {
        Err(report_conflict(&directory, &hosts))
    }
}

/// A VM that migrates still runs on the source, which would answer a probe and must keep its
/// traffic. The VM announces itself when it has moved.
fn is_migration_target(directory: &Directory) -> bool {
    let record = Call::attachment()
        .ok()
        .and_then(|id| directory.record(&id).ok()?);
    record.is_some_and(|record| record.is_migration_target)
}

/// Keeps a target's link from answering ARP and from soliciting routers, which would draw the VM's
/// traffic to this Node. Its addresses and routes stay, because KubeVirt reads them. The guest's
/// own frames are bridged, and not affected.
fn silence_link(netns: &str, interface: &str) -> io::Result<()> {
    setns(File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
    fs::write(
        format!("/proc/sys/net/ipv4/conf/{interface}/arp_ignore"),
        "8",
    )?;

    match fs::write(
        format!("/proc/sys/net/ipv6/conf/{interface}/router_solicitations"),
        "0",
    ) {
        // The kernel has no IPv6.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// How long to probe. `None` if the probe is turned off.
fn read_probe_timeout(call: &Call) -> Result<Option<Duration>, Error> {
    let millis = call
        .field::<Option<u64>>(&["probeTimeoutMs"])?
        .unwrap_or(PROBE_MS);
    if !(1..=PROBE_MS_MAX).contains(&millis) {
        let allowed = format!("1 to {PROBE_MS_MAX}; to turn the probe off, set probe to false");
        return Err(Code::InvalidConfiguration.not_allowed("probeTimeoutMs", millis, allowed));
    }
    Ok(call
        .field::<Option<bool>>(&["probe"])?
        .unwrap_or(true)
        .then_some(Duration::from_millis(millis)))
}

/// Announces nothing if any host answers the probe, and returns those that did.
fn probe_and_announce(
    netns: &str,
    interface: &str,
    addresses: &[IpAddr],
    wait: Option<Duration>,
) -> io::Result<Hosts> {
    setns(File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
    let (lan, hosts) = match wait {
        Some(wait) => probe(interface, addresses, wait)?,
        None => (Lan::open()?, Hosts::new()),
    };
    if hosts.is_empty() {
        lan.send(
            addresses
                .iter()
                .map(|address| (interface, frame::announcement as Frame, *address)),
        )?;
    }
    Ok(hosts)
}

/// Reports the hosts to the agent, and returns the error for the runtime.
fn report_conflict(directory: &Directory, hosts: &Hosts) -> Error {
    let text = |mac: &[u8; 6]| mac.map(|byte| format!("{byte:02x}")).join(":");
    let hosts = hosts.iter().map(|(address, mac)| (*address, text(mac)));
    let mut lines: Vec<String> = hosts
        .clone()
        .map(|(address, mac)| format!("{address} is in use by the host with MAC address {mac}"))
        .collect();
    let tell = || {
        let record = directory.record(&Call::attachment().map_err(io::Error::other)?)?;
        let record = record.ok_or_else(|| io::Error::other("it has no such attachment"))?;
        directory.put_conflict(&Conflict {
            add: record.add,
            hosts: hosts.collect(),
        })
    };
    if let Err(error) = tell() {
        lines.push(format!(
            "cannot report that to a Holdfast agent at {} (agentDir): {error}",
            directory.0.display()
        ));
    }
    Code::TryAgainLater.because(lines.join("; "))
}
