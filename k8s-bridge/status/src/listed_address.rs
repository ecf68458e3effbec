//! Parses an item of `IPPool.status.ipAddresses`, whoever wrote it.

use std::net::IpAddr;

use holdfast_statemachine::{Name, address};
use serde::Deserialize;
use serde_json::Value;

/// One item.
#[derive(Debug)]
pub struct ListedAddress {
    /// The address.
    pub address: IpAddr,
    /// Its owner.
    pub owner: ListedOwner,
}

/// The owner of a listed address. All fields may be missing.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedOwner {
    /// The Pod that uses it.
    #[serde(default)]
    pub pod: Option<ListedPod>,
    /// The ordinal that it is reserved for.
    #[serde(default)]
    pub stateful_set: Option<ListedOrdinal>,
    /// The name of an owner that is neither.
    #[serde(default)]
    pub name: Option<Name>,
}

/// A Pod, as an item names it.
#[derive(Debug, Deserialize)]
pub struct ListedPod {
    /// Name.
    pub name: Name,
    /// Namespace.
    pub namespace: Name,
    /// The Pod's sandbox.
    #[serde(default, rename = "containerID")]
    pub container_id: Option<Name>,
    /// The Pod's interface.
    #[serde(default, rename = "ifName")]
    pub if_name: Option<Name>,
}

/// An ordinal of a StatefulSet, as an item names it.
#[derive(Debug, Deserialize)]
pub struct ListedOrdinal {
    /// The StatefulSet's name.
    pub name: Name,
    /// The StatefulSet's namespace.
    pub namespace: Name,
    /// The ordinal.
    pub index: u32,
}

/// The unparsed items of `status.ipAddresses`.
pub fn listed_items(status: &Value) -> &[Value] {
    status
        .get("ipAddresses")
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

impl ListedAddress {
    /// Reads an item. The error says in one line what is wrong with it.
    pub fn read(item: &Value) -> Result<ListedAddress, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Item {
            ip_address: String,
            #[serde(default)]
            owner: ListedOwner,
        }
        let Item { ip_address, owner } =
            Item::deserialize(item).map_err(|error| error.to_string())?;
        let address = address::parse(&ip_address)
            .map_err(|_| format!("{ip_address:?} is not a valid IP address"))?;
        Ok(ListedAddress { address, owner })
    }
}
