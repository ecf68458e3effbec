//! CNI ADD: forwards the request to the agent, and builds the result.

use std::io::{self, BufReader, Read, Write};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use holdfast_cni::{Add, Address, Call, Code, Directory, Error, Ipam, MESSAGE_MAX, Pod, variable};
use ipnet::IpNet;
use serde_json::{Value, json};

/// The timeout for an agent that hangs. It is above the agent's longest `--add-wait`, and below the
/// kubelet's 4 min.
const AGENT_TIMEOUT: Duration = Duration::from_secs(200);

/// Returns the CNI result.
pub fn handle_add(call: &Call, mut ipam: Ipam, directory: &Directory) -> Result<Value, Error> {
    if let Some(file) = &ipam.resolv_conf {
        let unread =
            |error| Code::Io.because(format!("ipam.resolvConf: {}: {error}", file.display()));
        ipam.dns
            .add(&std::fs::read_to_string(file).map_err(unread)?);
    }
    let addresses =
        call_agent(directory, &build_request(call, ipam.pools.clone())?).map_err(|error| {
            let socket = directory.socket();
            let todo = "check that the holdfast-agent Pod is running on this Node";
            Code::TryAgainLater.because(format!(
                "cannot reach the Holdfast agent at {}: {error}; {todo}",
                socket.display()
            ))
        })??;
    // Pods of one network can have different families, and a main plugin fails at a route without a
    // next hop.
    ipam.routes.retain(|route| {
        addresses
            .iter()
            .any(|address| address.gateway.is_ipv4() == route.dst.addr().is_ipv4())
    });
    let to_item = |address: &Address| match ipam.select_gateway(&call.config, address) {
        Some(gateway) => json!({"address": address.address, "gateway": gateway}),
        None => json!({"address": address.address}),
    };
    Ok(
        json!({"ips": addresses.iter().map(to_item).collect::<Value>(), "routes": ipam.routes, "dns": ipam.dns}),
    )
}

fn build_request(call: &Call, pools: Vec<String>) -> Result<Add, Error> {
    let arguments = std::env::var("CNI_ARGS").unwrap_or_default();
    let argument = |key: &str| {
        let mut pairs = arguments.split(';').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(name, value)| *name == key && !value.is_empty())
            .map(|(_, value)| value)
    };
    let required = |key: &str| {
        let missing = || {
            Code::InvalidVariable.because(format!(
                "CNI_ARGS has no {key}: holdfast-ipam allocates IPs only to Kubernetes Pods"
            ))
        };
        argument(key).map(str::to_owned).ok_or_else(missing)
    };

    let mut requested = Vec::new();
    for text in argument("IP").into_iter().flat_map(|list| list.split(',')) {
        requested.push(parse_address(
            Code::InvalidVariable,
            "IP in CNI_ARGS",
            text,
        )?);
    }
    for path in [&["runtimeConfig", "ips"][..], &["args", "cni", "ips"]] {
        for text in call.field::<Option<Vec<String>>>(path)?.unwrap_or_default() {
            requested.push(parse_address(
                Code::InvalidConfiguration,
                &path.join("."),
                &text,
            )?);
        }
    }
    requested.sort_unstable();
    requested.dedup();

    Ok(Add {
        id: Call::attachment()?,
        pod: Pod {
            namespace: required("K8S_POD_NAMESPACE")?,
            name: required("K8S_POD_NAME")?,
            uid: argument("K8S_POD_UID").unwrap_or_default().to_owned(),
        },
        network: call.field(&["name"])?,
        netns: variable("CNI_NETNS")?,
        pools,
        requested,
    })
}

/// A prefix length is ignored, because the pool determines it.
fn parse_address(code: Code, field: &str, text: &str) -> Result<IpAddr, Error> {
    let address = text
        .parse()
        .or_else(|_| text.parse::<IpNet>().map(|net| net.addr()));
    address.map_err(|_| {
        code.not_allowed(
            field,
            format!("{text:?}"),
            "an IP address, with or without a prefix length",
        )
    })
}

/// The socket stays open until the answer. The agent stops waiting for the controller when it
/// closes.
fn call_agent(directory: &Directory, add: &Add) -> io::Result<Result<Vec<Address>, Error>> {
    let mut agent = UnixStream::connect(directory.socket())?;
    agent.set_read_timeout(Some(AGENT_TIMEOUT))?;
    agent.write_all(format!("{}\n", json!(add)).as_bytes())?;
    Ok(serde_json::from_reader(BufReader::new(
        agent.take(MESSAGE_MAX),
    ))?)
}
