//! A CNI invocation: the environment and network configuration from the container runtime, and the
//! plugin's output.

use std::io::{self, Read, Write};
use std::process::ExitCode;

use ipnet::IpNet;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::attachment::AttachmentId;
use crate::error::{Code, Error};

/// The supported versions of the CNI specification. They sort as strings.
pub const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
const NEWEST: &str = VERSIONS[VERSIONS.len() - 1];
/// The longest configuration, in bytes. That of a GC lists all attachments of the Node.
const INPUT_MAX: u64 = 4 << 20;

/// `CNI_COMMAND`. [`run`] answers VERSION by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates an attachment.
    Add,
    /// Deletes an attachment.
    Del,
    /// Verifies an attachment.
    Check,
    /// Deletes stale attachments.
    Gc,
    /// Reports whether the plugin can serve ADD.
    Status,
}

/// One invocation of a CNI plugin.
#[derive(Debug)]
pub struct Call {
    /// `CNI_COMMAND`.
    pub command: Command,
    /// `cniVersion`, which is one that has the command. For DEL, which has no result, it is always
    /// the newest.
    pub version: &'static str,
    /// The network's configuration. It is `null` for a DEL whose input is not JSON.
    pub config: Value,
}

/// Reads a required environment variable.
pub fn variable(name: &str) -> Result<String, Error> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.ok_or_else(|| {
        Code::InvalidVariable.because(format_args!(
            "{name} is missing: the container runtime must set it"
        ))
    })
}

impl Call {
    fn new(name: &str, config: serde_json::Result<Value>) -> Result<Call, Error> {
        let (command, since) = match name {
            "ADD" => (Command::Add, 0),
            // A runtime follows a refused ADD with a DEL, and cannot remove the sandbox until that
            // succeeds.
            "DEL" => {
                return Ok(Call {
                    command: Command::Del,
                    version: NEWEST,
                    config: config.unwrap_or_default(),
                });
            }
            "CHECK" => (Command::Check, 2),
            "GC" => (Command::Gc, 4),
            "STATUS" => (Command::Status, 4),
            _ => {
                let allowed = "ADD, DEL, CHECK, GC, STATUS or VERSION";
                return Err(Code::InvalidVariable.not_allowed("CNI_COMMAND", name, allowed));
            }
        };
        let config = config.map_err(|error| {
            Code::Undecodable.because(format!(
                "the network configuration is not valid JSON: {error}"
            ))
        })?;
        let asked = &config["cniVersion"];
        let known = &VERSIONS[since..];
        let version = known
            .iter()
            .find(|version| asked == *version)
            .ok_or_else(|| {
                Code::IncompatibleVersion.not_allowed(
                    "cniVersion",
                    asked,
                    format!("{} for {name}", known.join(", ")),
                )
            })?;
        Ok(Call {
            command,
            version,
            config,
        })
    }

    /// The attachment that the environment names.
    pub fn attachment() -> Result<AttachmentId, Error> {
        AttachmentId::new(&variable("CNI_CONTAINERID")?, &variable("CNI_IFNAME")?)
    }

    /// The value at a path of keys. One that is missing reads as `null`.
    pub fn field<T: DeserializeOwned>(&self, path: &[&str]) -> Result<T, Error> {
        let value = path.iter().fold(&self.config, |value, key| &value[key]);
        T::deserialize(value)
            .map_err(|error| Code::InvalidConfiguration.malformed(&path.join("."), value, &error))
    }

    /// The addresses that `prevResult` has on this interface of the sandbox, or on no particular
    /// one.
    pub fn previous_addresses(&self, interface: &str) -> Result<Vec<IpNet>, Error> {
        #[derive(Deserialize)]
        #[serde(expecting = "the result of an earlier ADD")]
        struct Previous {
            ips: Option<Vec<Ip>>,
            #[serde(default)]
            interfaces: Value,
        }
        #[derive(Deserialize)]
        struct Ip {
            address: IpNet,
            /// Early plugins write -1 for none.
            interface: Option<isize>,
        }
        let Previous { ips, interfaces } = self.field(&["prevResult"])?;
        let is_ours = |at: usize| {
            interfaces[at]["name"] == interface && interfaces[at]["sandbox"].is_string()
        };
        let is_here = |ip: &Ip| {
            ip.interface
                .and_then(|at| usize::try_from(at).ok())
                .is_none_or(is_ours)
        };
        Ok(ips
            .into_iter()
            .flatten()
            .filter(is_here)
            .map(|ip| ip.address)
            .collect())
    }
}

/// Adds the IP `version` to each item of `ips` for CNI versions before 1.0.0, and removes it for
/// later ones.
fn convert_result(version: &str, mut result: Value) -> Value {
    let ips = result.get_mut("ips").and_then(Value::as_array_mut);
    for ip in ips.into_iter().flatten().filter_map(Value::as_object_mut) {
        if version < "1.0.0" {
            let is_v6 = ip
                .get("address")
                .and_then(Value::as_str)
                .is_some_and(|address| address.contains(':'));
            ip.insert("version".to_owned(), if is_v6 { "6" } else { "4" }.into());
        } else {
            ip.remove("version");
        }
    }
    result
}

/// Reads the call of this process, and prints the result or the error of `plugin`.
pub fn run(plugin: impl FnOnce(&Call) -> Result<Option<Value>, Error>) -> ExitCode {
    let mut version = json!(NEWEST);
    let answer = variable("CNI_COMMAND").and_then(|command| {
        let config = serde_json::from_reader::<_, Value>(io::stdin().lock().take(INPUT_MAX));
        if let Some(asked) = config
            .as_ref()
            .ok()
            .and_then(|config| config["cniVersion"].as_str())
        {
            version = asked.into();
        }
        if command == "VERSION" {
            return Ok(Some(json!({"supportedVersions": VERSIONS})));
        }
        let call = Call::new(&command, config)?;
        Ok(plugin(&call)?.map(|result| convert_result(call.version, result)))
    });
    let (mut output, code) = match answer {
        Ok(None) => return ExitCode::SUCCESS,
        Ok(Some(result)) => (result, ExitCode::SUCCESS),
        Err(error) => (json!(error), ExitCode::FAILURE),
    };
    if let Some(fields) = output.as_object_mut() {
        fields.insert("cniVersion".to_owned(), version);
    }
    writeln!(io::stdout(), "{output}").map_or(ExitCode::FAILURE, |()| code)
}
