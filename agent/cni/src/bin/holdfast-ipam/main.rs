//! `holdfast-ipam`: the CNI IPAM plugin. It forwards ADD to the node agent, and serves the other
//! commands from the agent's state directory.

mod add;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::SystemTime;

use holdfast_cni::{Call, Code, Command, Directory, Error, Ipam, Record, has_namespace};
use serde::Deserialize;

/// The key under which a GC lists the attachments that still exist.
const VALID_ATTACHMENTS_KEY: &str = "cni.dev/valid-attachments";

fn main() -> ExitCode {
    let called = SystemTime::now();
    holdfast_cni::run(|call| {
        let named: Option<PathBuf> = match call.field(&["ipam", "agentDir"]) {
            Err(_) if call.command == Command::Del => None,
            named => named?,
        };
        let directory = &Directory(named.unwrap_or_else(|| Directory::DEFAULT.into()));
        // DEL, GC and STATUS do not read the section. A mistake in it must not keep Pods from
        // ending, or a Node NotReady.
        let ipam = || Ipam::read(&call.config["ipam"]);
        match call.command {
            Command::Add => return add::handle_add(call, ipam()?, directory).map(Some),
            Command::Del => handle_del(directory)?,
            Command::Check => ipam().and_then(|_| handle_check(call, directory))?,
            Command::Gc => handle_gc(call, directory, called)?,
            Command::Status => handle_status(directory)?,
        }
        Ok(None)
    })
}

fn directory_error(directory: &Directory) -> impl Fn(io::Error) -> Error {
    |error| Code::Io.because(format!("{}: {error}", directory.0.display()))
}

fn handle_del(directory: &Directory) -> Result<(), Error> {
    match directory.end(&Call::attachment()?) {
        // `agentDir` names a place where no agent has run, so nothing was added there.
        Err(_) if !directory.journal().is_dir() => Ok(()),
        ended => ended.map_err(directory_error(directory)),
    }
}

fn handle_check(call: &Call, directory: &Directory) -> Result<(), Error> {
    let id = Call::attachment()?;
    let shown = call.previous_addresses(id.interface())?;
    let has_ended = directory
        .has_ended(&id)
        .map_err(directory_error(directory))?;
    let record = directory
        .record(&id)
        .map_err(directory_error(directory))?
        .filter(|_| !has_ended);
    let record = record
        .ok_or_else(|| Code::UnknownContainer.because(format!("no IP is allocated to {id}")))?;
    match record
        .addresses
        .iter()
        .find(|given| !shown.contains(&given.address))
    {
        Some(given) => Err(Code::OtherAddresses.because(format!(
            "prevResult is missing {}, which is allocated to {id}",
            given.address
        ))),
        None => Ok(()),
    }
}

/// Ends the attachments of this network that are not listed, began before the call, and have lost
/// their namespace.
///
/// The list alone proves nothing. CRI-O sends `null` to each network that it has not attached a Pod
/// to itself, and the delegates of Multus are such networks. libcni may also send no list.
fn handle_gc(call: &Call, directory: &Directory, called: SystemTime) -> Result<(), Error> {
    #[derive(Deserialize)]
    struct Valid {
        #[serde(rename = "containerID")]
        container: String,
        ifname: String,
    }
    let valid = call
        .field::<Option<Vec<Valid>>>(&[VALID_ATTACHMENTS_KEY])?
        .unwrap_or_default();
    let network: String = call.field(&["name"])?;
    let mut result = Ok(());
    for Record {
        add,
        began,
        unseen_netns,
        ..
    } in directory.records().map_err(directory_error(directory))?
    {
        let is_valid = valid.iter().any(|attachment| {
            attachment.container == add.id.container() && attachment.ifname == add.id.interface()
        });
        let is_gone = || has_namespace(unseen_netns.as_ref().unwrap_or(&add.netns)) == Some(false);
        if add.network == network && began < called && !is_valid && is_gone() {
            result = result.and(directory.end(&add.id));
        }
    }
    result.map_err(directory_error(directory))
}

/// Never checks the agent or the controller. containerd makes a Node `NotReady` for an error here,
/// so one outage of the controller would have the Pods of all Nodes evicted.
fn handle_status(directory: &Directory) -> Result<(), Error> {
    if directory.accepted().exists() {
        return Ok(());
    }
    let why = std::fs::read_to_string(directory.refusal())
        .unwrap_or_else(|_| "the agent has not contacted the controller yet".to_owned());
    Err(Code::NotAvailable.because(format!(
        "the Holdfast controller has not accepted this Node: {why}"
    )))
}
