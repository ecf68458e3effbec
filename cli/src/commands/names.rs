//! Parses object names and IP addresses on the command line.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use clap::{Args, ValueEnum};
use holdfast_api::v1;

use crate::failure::Failure;

/// A reference to a cluster-scoped object.
pub fn reference(kind: &str, name: impl Into<String>) -> v1::Reference {
    v1::Reference {
        kind: kind.to_owned(),
        name: name.into(),
        ..v1::Reference::default()
    }
}

pub fn parse_address(text: &str) -> Result<IpAddr, holdfast_statemachine::address::BadAddress> {
    holdfast_statemachine::address::parse(text)
}

/// Reads the name of a Kubernetes object. In a request, an empty one would stand for all objects.
pub fn parse_object_name(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '$') {
        return Err("expected a name that is not empty, and has no spaces or unexpanded variables");
    }
    Ok(text.to_owned())
}

/// The two kinds of pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum PoolKind {
    /// IPs for Pods
    #[value(alias = "IPPool")]
    Ippool,
    /// IPs for Egresses
    #[value(alias = "ExternalIPPool")]
    Externalippool,
}

impl PoolKind {
    /// The Kubernetes kind.
    pub fn name(self) -> &'static str {
        match self {
            PoolKind::Ippool => "IPPool",
            PoolKind::Externalippool => "ExternalIPPool",
        }
    }

    /// A reference to a pool of this kind, or of either kind.
    pub fn reference(kind: Option<PoolKind>, name: String) -> v1::Reference {
        reference(kind.map_or("Pool", PoolKind::name), name)
    }
}

/// `NAMESPACE/NAME`, or `NAME` in the namespace `default`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespaced {
    pub namespace: String,
    pub name: String,
}

/// A StatefulSet as an argument, with its namespace in front or after `-n`.
#[derive(Args, Clone, Debug)]
pub struct StatefulSetName {
    /// The StatefulSet: NAMESPACE/NAME, or NAME; NAME@NETWORK for one of its networks
    name: String,
    /// The namespace, if the name has none [default: default]
    #[arg(short, long, value_parser = parse_object_name)]
    namespace: Option<String>,
}

impl StatefulSetName {
    pub fn resolve(&self) -> Result<Namespaced, Failure> {
        let name = qualify_name(&self.name, self.namespace.as_deref())?;
        name.parse()
            .map_err(|why| Failure::Usage(format!("{name:?}: {why}")))
    }
}

/// Prefixes a name with the namespace of `-n`.
pub fn qualify_name(name: &str, namespace: Option<&str>) -> Result<String, Failure> {
    match (name.split_once('/'), namespace) {
        (None, Some(namespace)) => Ok(format!("{namespace}/{name}")),
        (Some((own, _)), Some(namespace)) if own != namespace => Err(Failure::Usage(format!(
            "{name:?} is not in --namespace {namespace}"
        ))),
        _ => Ok(name.to_owned()),
    }
}

impl FromStr for Namespaced {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Namespaced, &'static str> {
        let (namespace, name) = text.split_once('/').unwrap_or(("default", text));
        if namespace.is_empty() || name.is_empty() || name.contains('/') {
            return Err("expected NAMESPACE/NAME, or NAME for the default namespace");
        }
        Ok(Namespaced {
            namespace: parse_object_name(namespace)?,
            name: parse_object_name(name)?,
        })
    }
}

impl fmt::Display for Namespaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Namespaced {
    pub fn into_reference(self, kind: &str) -> v1::Reference {
        v1::Reference {
            namespace: self.namespace,
            ..reference(kind, self.name)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_without_a_namespace_is_in_the_default_one() {
        let read = |text: &str| text.parse::<Namespaced>().map(|it| (it.namespace, it.name));
        assert_eq!(read("web"), Ok(("default".into(), "web".into())));
        assert_eq!(read("shop/web"), Ok(("shop".into(), "web".into())));
        for text in ["", "/", "a/", "/a", "a/b/c"] {
            assert!(read(text).is_err(), "{text:?}");
        }
    }
}
