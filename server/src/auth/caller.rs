//! The authenticated caller of an RPC, and checks of its role and Node.

use std::net::SocketAddr;

use holdfast_api::tls::Identity;
use holdfast_listener::Ticket;
use tonic::{Extensions, Status};

use super::role::Role;

/// The peer of an accepted connection.
#[derive(Clone, Debug)]
pub struct Connected {
    /// The peer address, if it is still available.
    pub address: Option<SocketAddr>,
    /// The identity in the client certificate, if one was presented.
    pub certificate: Option<Identity>,
    /// Notifies the listener that the client has authenticated.
    pub ticket: Ticket,
}

/// The authenticated caller of an RPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The user; `None` without TLS.
    pub user: Option<String>,
    /// The user's role.
    pub role: Role,
    /// The Node on which the user runs, if that is known.
    pub node: Option<String>,
    /// The UID of that Node, if a token names it. A certificate names none.
    pub node_uid: Option<String>,
    /// The UID of the caller's Pod, if a token names it.
    pub pod_uid: Option<String>,
    /// The caller's socket address.
    pub address: Option<SocketAddr>,
}

impl Caller {
    /// The caller of a request. Without a [`Guard`](super::Guard), every caller is an admin.
    pub fn of(extensions: &Extensions) -> Caller {
        let address = extensions
            .get::<Connected>()
            .and_then(|connected| connected.address);
        extensions.get().cloned().unwrap_or(Caller {
            user: None,
            role: Role::Admin,
            node: None,
            node_uid: None,
            pod_uid: None,
            address,
        })
    }

    /// Rejects the RPC unless the caller has at least this role.
    pub fn must_be(&self, needed: Role, what: &str) -> Result<(), Status> {
        if self.role >= needed {
            return Ok(());
        }
        let user = self.user.as_deref().unwrap_or_default();
        Err(Status::permission_denied(format!(
            "{what} requires the role {needed}, but {user} has the role {}",
            self.role
        )))
    }

    /// Rejects a caller with the role `node` that accesses another Node, or all Nodes (`None`).
    pub fn check_node_access(&self, node: Option<&str>) -> Result<(), Status> {
        if self.role > Role::Node || (node.is_some() && node == self.node.as_deref()) {
            return Ok(());
        }
        let user = self.user.as_deref().unwrap_or_default();
        Err(Status::permission_denied(match &self.node {
            Some(own) => format!(
                "{user} has the role {}, and may access only Node {own}",
                self.role
            ),
            None => {
                format!(
                    "{user} has the role {}, but neither its token nor its certificate names a Node",
                    self.role
                )
            }
        }))
    }
}
