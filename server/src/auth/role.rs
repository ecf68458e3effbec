//! The roles, and the role that each RPC requires.

use std::fmt;

/// A caller's permissions. Each role includes those before it, except that viewers and operators
/// cannot act as agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Acts as the agent of the Node on which it runs, and reads that Node's egress IPs and
    /// attachments.
    Node,
    /// Reads everything.
    Viewer,
    /// Changes the ledger: grants, manifests, drains, pins.
    Operator,
    /// Changes the cluster itself: its settings, members and leader.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Node => "node",
            Role::Viewer => "viewer",
            Role::Operator => "operator",
            Role::Admin => "admin",
        })
    }
}

/// The permission that an RPC requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// None, so that a load balancer's health check needs no certificate.
    Anonymous,
    /// This role or a higher one.
    Role(Role),
    /// A replica's certificate.
    Replica,
    /// At least this role, or a replica's certificate.
    RoleOrReplica(Role),
}

/// The permission of every RPC, by service.
const RPC_PERMISSIONS: &[(&str, Permission, &[&str])] = &[
    // `LedgerService` checks that a Node reads only its own data.
    (
        "holdfast.v1.Ledger",
        Permission::Role(Role::Node),
        &["ListEgresses", "ListAttachments", "Watch"],
    ),
    // These two services themselves refuse viewers and operators, and a Node that acts for another
    // one.
    (
        "holdfast.v1.Agent",
        Permission::Role(Role::Node),
        &["Heartbeat", "Attach", "Detach", "Leave"],
    ),
    (
        "holdfast.v1.Gateway",
        Permission::Role(Role::Node),
        &["Session"],
    ),
    (
        "holdfast.v1.Agent",
        Permission::Role(Role::Viewer),
        &["ListProblems"],
    ),
    (
        "holdfast.v1.Gateway",
        Permission::Role(Role::Viewer),
        &["Describe", "ExplainPod", "ExplainPort"],
    ),
    (
        "holdfast.v1.Ledger",
        Permission::Role(Role::Viewer),
        &[
            "ListPools",
            "ListAddresses",
            "ListSetAside",
            "ListReservations",
            "ListNodes",
            "GetSettings",
            "Explain",
            "History",
            "Export",
            "Declarations",
            "DryRun",
        ],
    ),
    // Settings need `Admin`. `LedgerService::propose` checks that, because all commands use this
    // RPC.
    (
        "holdfast.v1.Ledger",
        Permission::Role(Role::Operator),
        &["Propose"],
    ),
    (
        "holdfast.v1.LedgerExtension",
        Permission::Role(Role::Viewer),
        &["DryRun", "ListFloatingIps"],
    ),
    (
        "holdfast.v1.LedgerExtension",
        Permission::Role(Role::Operator),
        &["Propose"],
    ),
    (
        "holdfast.v1.Cluster",
        Permission::Role(Role::Viewer),
        &["Status", "MemberList", "Check"],
    ),
    (
        "holdfast.v1.ClusterExtension",
        Permission::Role(Role::Viewer),
        &["StatusDetails"],
    ),
    // It writes to the log, and has every member read all its rows.
    (
        "holdfast.v1.Cluster",
        Permission::Role(Role::Operator),
        &["Compare"],
    ),
    (
        "holdfast.v1.Cluster",
        Permission::Role(Role::Admin),
        &[
            "MemberAdd",
            "MemberPromote",
            "MemberRemove",
            "MemberUpdate",
            "LeaderTransfer",
            "Snapshot",
            "SnapshotSave",
        ],
    ),
    // The Pod of an empty replica has only the replicas' certificate, which may call
    // `ChangeMembers` anyway.
    (
        "holdfast.v1.Cluster",
        Permission::RoleOrReplica(Role::Admin),
        &["MemberReplace"],
    ),
    (
        "holdfast.raft.v1.Peer",
        Permission::Replica,
        &[
            "Vote",
            "WouldVote",
            "Append",
            "Appends",
            "Snapshot",
            "Propose",
            "ReadIndex",
            "Identify",
            "Join",
            "Elect",
            "Space",
            "Differs",
            "Compare",
            "Rows",
            "ChangeMembers",
        ],
    ),
    (
        "grpc.health.v1.Health",
        Permission::Anonymous,
        &["Check", "Watch"],
    ),
    (
        "grpc.reflection.v1.ServerReflection",
        Permission::Role(Role::Viewer),
        &["ServerReflectionInfo"],
    ),
];

/// The permission for `/SERVICE/METHOD`. An unknown RPC requires the admin role, and is then
/// unimplemented.
pub fn required_permission(path: &str) -> Permission {
    let call = path.strip_prefix('/').and_then(|path| path.split_once('/'));
    let is_in = |(service, method): (&str, &str)| {
        let entry = RPC_PERMISSIONS
            .iter()
            .find(|(of, _, methods)| *of == service && methods.contains(&method));
        entry.map(|(_, needs, _)| *needs)
    };
    call.and_then(is_in)
        .unwrap_or(Permission::Role(Role::Admin))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_api::FILE_DESCRIPTOR_SET;
    use prost::Message;
    use prost_types::FileDescriptorSet;

    use super::*;

    /// The paths of the RPCs in a file descriptor set.
    fn rpc_paths(descriptors: &[u8]) -> BTreeSet<String> {
        let files = FileDescriptorSet::decode(descriptors)
            .expect("descriptors")
            .file;
        let services = files.iter().flat_map(|file| {
            file.service.iter().map(|service| {
                (
                    format!("{}.{}", file.package(), service.name()),
                    &service.method,
                )
            })
        });
        services
            .flat_map(|(name, methods)| {
                methods
                    .iter()
                    .map(move |it| format!("{name}/{}", it.name()))
            })
            .collect()
    }

    #[test]
    fn the_permission_table_lists_exactly_the_defined_rpcs() {
        let mut expected = rpc_paths(FILE_DESCRIPTOR_SET);
        expected.extend(rpc_paths(tonic_health::pb::FILE_DESCRIPTOR_SET));
        let table = RPC_PERMISSIONS.iter().flat_map(|(service, _, methods)| {
            methods.iter().map(move |it| format!("{service}/{it}"))
        });
        let mut table: Vec<String> = table
            .filter(|call| !call.starts_with("grpc.reflection"))
            .collect();
        table.sort();
        assert_eq!(table, expected.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn an_unknown_call_needs_the_highest_role() {
        for path in [
            "",
            "/",
            "/holdfast.v1.Ledger",
            "/holdfast.v1.Ledger/Proposes",
            "/x/Check",
        ] {
            assert_eq!(
                required_permission(path),
                Permission::Role(Role::Admin),
                "{path}"
            );
        }
        assert_eq!(
            required_permission("/grpc.health.v1.Health/Check"),
            Permission::Anonymous
        );
    }
}
