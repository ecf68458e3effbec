//! `holdfast-announce`: a chained CNI plugin that tells the LAN where a Pod's addresses are.
//!
//! A Pod that moves keeps its addresses and gets a new MAC address. Until they hear of that, its neighbours send to the
//! old one. An IPAM plugin cannot tell them, because it runs before the interface has its addresses.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::process::ExitCode;

use holdfast_announce::{Frame, Lan, frame};
use holdfast_cni::{Call, Code, Command, Error, variable};
use ipnet::IpNet;
use nix::sched::{CloneFlags, setns};
use serde_json::Value;

fn main() -> ExitCode {
    holdfast_cni::run(|call| if call.command == Command::Add { add(call).map(Some) } else { Ok(None) })
}

fn add(call: &Call) -> Result<Value, Error> {
    let (interface, netns) = (variable("CNI_IFNAME")?, variable("CNI_NETNS")?);
    let addresses: Vec<IpAddr> = call.previous_addresses(&interface)?.iter().map(IpNet::addr).collect();
    announce(&netns, &interface, &addresses)
        .map_err(|error| Code::Io.because(format!("announcing on {interface} in {netns}: {error}")))?;
    Ok(call.config["prevResult"].clone())
}

fn announce(netns: &str, interface: &str, addresses: &[IpAddr]) -> io::Result<()> {
    setns(File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
    Lan::open()?.send(addresses.iter().map(|address| (interface, frame::announcement as Frame, *address)))
}
