//! The agent's side of the CNI IPAM plugin.
//!
//! | file | does |
//! |---|---|
//! | `host` | identifies the machine and its boot, and checks whether a sandbox still exists |
//! | `journal` | stores the Node's attachments, and decides which ADDs succeed without the controller |
//! | `install` | installs and removes the plugins and network configurations |
//! | `add` | serves the plugin's ADD calls |
//! | `sync` | reconciles the journal with the ledger |

pub(crate) mod add;
pub(crate) mod host;
pub(crate) mod install;
pub(crate) mod journal;
pub(crate) mod sync;
