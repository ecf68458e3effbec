//! The names of interfaces that are added again after a CNI DEL (hot-plug).
//!
//! The ledger refuses a name that has been detached, so that a delayed Attach leaks no IP. An
//! interface that is added again therefore gets a new name, which also protects it from a delayed
//! Detach of the previous one.

/// The beginning of the refusal of an agent whose Node name has the sandboxes of another machine.
pub const NODE_NAME_TAKEN: &str = "another machine has Pods under the Node name";

/// It has only characters of a container ID. The ledger and the agents' journals store it.
const READDED_INFIX: &str = ".again-";

/// A new name for a container in [`SandboxId`](crate::v1::SandboxId).
pub fn renamed(container_id: &str, random: u32) -> String {
    format!("{container_id}{READDED_INFIX}{random:08x}")
}

/// The `CNI_CONTAINERID` in the name of a container.
pub fn container_id(name: &str) -> &str {
    let is_suffix =
        |digits: &str| digits.len() == 8 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.rsplit_once(READDED_INFIX)
        .filter(|(_, digits)| is_suffix(digits))
        .map_or(name, |(id, _)| id)
}

#[test]
fn container_id_strips_only_the_generated_suffix() {
    for id in ["c1", "c.again-1", "c.again-tomorrow"] {
        assert_eq!([container_id(id), container_id(&renamed(id, 7))], [id, id]);
    }
}
