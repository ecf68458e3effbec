//! The rule for errors: each stops only the smallest scope that it harms.
//!
//! A step of a pass records such an error here, and the pass goes on. What is inside the scope
//! stays closed, and every pass tries it again.
//!
//! A step *returns* an error only if it concerns the fence or the rules that drop, or if its scope
//! is unknown. That withdraws the Node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::IpAddr;

use tracing::{debug, info, warn};

use crate::netlink::ip::Family;

/// A part of the gateway that can fail on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// All traffic to and from other Nodes' Pods and egress IPs. Floating IPs do not use it.
    Tunnel,
    /// One IP family in the tunnel.
    Family(Family),
    /// The pools in a VLAN.
    Vlan(u16),
    /// One egress IP or floating IP, which this Node hosts or its Pods use.
    Ip(IpAddr),
    /// The DNAT of other Nodes' floating IPs. Without it, Pods reach those by the LAN.
    FloatingMap,
}

/// The errors of one pass.
#[derive(Default, PartialEq)]
pub struct Faults {
    by_scope: BTreeMap<Scope, String>,
    /// The errors that stop no IP.
    warnings: BTreeSet<String>,
}

impl Faults {
    /// The first error of a scope is its cause.
    pub fn record(&mut self, scope: Scope, error: impl Display) {
        self.by_scope
            .entry(scope)
            .or_insert_with(|| error.to_string());
    }

    /// Turns the error of a step on which no IP depends into a warning. `effect` says what is lost.
    pub fn tolerate<T>(&mut self, effect: &str, result: Result<T, impl Display>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.warnings.insert(format!("{effect}: {error}"));
                None
            }
        }
    }

    /// Takes over the warnings of a step that runs outside the passes.
    pub fn add_warnings(&mut self, other: &Faults) {
        self.warnings.extend(other.warnings.iter().cloned());
    }

    pub fn find(&self, scope: Scope) -> Option<&str> {
        self.by_scope.get(&scope).map(String::as_str)
    }

    pub fn list_ips(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        self.by_scope.iter().filter_map(|(scope, why)| match scope {
            Scope::Ip(address) => Some((*address, why.as_str())),
            _ => None,
        })
    }

    /// The Node's warnings. The fault of a family or a VLAN is none, because the Node may have no
    /// use for either: the checks report it for the pools and Pods that do.
    pub fn list_warnings(&self) -> impl Iterator<Item = String> {
        let of_scopes = self.by_scope.iter().filter_map(|(scope, why)| match scope {
            Scope::Family(_) | Scope::Vlan(_) => None,
            Scope::Tunnel => Some(why.clone()),
            Scope::Ip(address) => Some(format!("cannot program {address}: {why}")),
            Scope::FloatingMap => Some(format!(
                "Pods reach other Nodes' floating IPs from their Node's IP: {why}"
            )),
        });
        of_scopes.chain(self.warnings.iter().cloned())
    }

    /// Logs one line for each difference from the previous pass.
    pub fn log_changes(&self, previous: &Faults) {
        for (scope, why) in &self.by_scope {
            match scope {
                _ if previous.find(*scope) == Some(why) => {}
                Scope::Family(_) => debug!(?scope, why, "the tunnel lacks an IP family"),
                _ => warn!(?scope, why, "failed to program a part of the data plane"),
            }
        }

        for scope in previous.by_scope.keys() {
            if self.find(*scope).is_none() {
                info!(?scope, "the fault of a part of the data plane has ended");
            }
        }
        for warning in self.warnings.difference(&previous.warnings) {
            warn!(warning, "a step of the data plane has failed");
        }
    }
}
