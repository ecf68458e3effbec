//! The agent's side of the CNI IPAM plugin.
//!
//! | file | does |
//! |---|---|
//! | `host` | identifies the machine and its boot |
//! | `conflist` | parses a network configuration |
//! | `plugins` | asks the Node's plugins for their VERSION |
//! | `install` | installs and removes the plugins and network configurations |
//! | `inspection` | checks that the Node can run the networks, and that its runtime uses them |
//! | `add` | serves the plugin's ADD calls |
//! | `sync` | reconciles the journal with the ledger |

pub(crate) mod add;
mod conflist;
pub(crate) mod host;
mod inspection;
pub(crate) mod install;
mod plugins;
pub(crate) mod sync;
