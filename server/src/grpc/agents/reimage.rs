//! Recognises a Node that was reimaged: the same machine, with an empty disk and a new boot.
//!
//! The ledger rejects an agent that differs in both (R21.3), because the previous machine may still
//! run its Pods. A machine runs one boot at a time, so the same firmware UUID proves that those
//! Pods have ended.

use holdfast_statemachine::attachment::PutAgent;
use holdfast_statemachine::{Action, Ledger};

/// An agent's `machine` is this many random digits from its disk, followed by the firmware UUID if
/// there is one.
const DISK_ID_LENGTH: usize = 32;
const UUID_LENGTH: usize = 36;
/// Values that firmware vendors leave in place of a UUID, in both byte orders.
const PLACEHOLDER_UUIDS: [&str; 4] = [
    "03000200-0400-0500-0006-000700080009",
    "00020003-0004-0005-0006-000700080009",
    "12345678-1234-5678-90ab-cddeefaabbcc",
    "78563412-3412-7856-90ab-cddeefaabbcc",
];

/// Why an agent is not provably on the machine of its predecessor.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unproven {
    #[error("this machine has no unique firmware UUID")]
    NoneNow,
    #[error("the previous machine had no unique firmware UUID")]
    NoneBefore,
    #[error("its firmware UUID is {present}, and was {previous}")]
    Changed { present: String, previous: String },
    #[error("Node {0} has the same firmware UUID")]
    Shared(String),
}

/// The commands that record a reimaged Node's agent: first its reboot, and then its new disk. The
/// agent then finds that the sandboxes of the previous boot are gone, and detaches them.
pub fn build_rejoin_actions(ledger: &Ledger, agent: &PutAgent) -> Result<Vec<Action>, Unproven> {
    let agents = ledger.tables().agents();
    let previous = agents
        .get(&agent.node)
        .map_or_default(|row| row.machine.clone());
    let others = agents
        .iter()
        .filter(|(node, _)| **node != agent.node)
        .map(|(node, row)| (&**node, &*row.machine));
    prove_same_machine(&previous, &agent.machine, others)?;

    let rebooted = PutAgent {
        machine: previous,
        ..agent.clone()
    };
    Ok(vec![
        Action::PutAgent(rebooted),
        Action::PutAgent(agent.clone()),
    ])
}

/// `others` has the name and the `machine` of every other Node.
fn prove_same_machine<'a>(
    previous: &str,
    present: &str,
    mut others: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), Unproven> {
    let present = find_firmware_uuid(present).ok_or(Unproven::NoneNow)?;
    let previous = find_firmware_uuid(previous).ok_or(Unproven::NoneBefore)?;
    if present != previous {
        return Err(Unproven::Changed {
            present: present.to_owned(),
            previous: previous.to_owned(),
        });
    }

    match others.find(|(_, machine)| find_firmware_uuid(machine) == Some(present)) {
        Some((node, _)) => Err(Unproven::Shared(node.to_owned())),
        None => Ok(()),
    }
}

fn find_firmware_uuid(machine: &str) -> Option<&str> {
    let uuid = machine
        .get(DISK_ID_LENGTH..)
        .filter(|uuid| uuid.len() == UUID_LENGTH)?;
    let is_one_digit = uuid
        .bytes()
        .all(|byte| byte == b'-' || byte == uuid.as_bytes()[0]);

    (!is_one_digit && !PLACEHOLDER_UUIDS.contains(&uuid)).then_some(uuid)
}

#[cfg(test)]
mod tests {
    use holdfast_api::sandbox::NODE_NAME_TAKEN;
    use holdfast_statemachine::Rejection;

    use super::*;

    const OURS: &str = "4c4c4544-0051-3010-8057-b4c04f4d3732";
    const THEIRS: &str = "4c4c4544-0051-3010-8057-b4c04f4d3733";

    fn prove(previous: &str, present: &str, neighbour: &str) -> Result<(), Unproven> {
        let machine = |disk: &str, uuid: &str| disk.repeat(DISK_ID_LENGTH) + uuid;
        let neighbour = machine("c", neighbour);
        prove_same_machine(
            &machine("a", previous),
            &machine("b", present),
            [("other", &*neighbour)].into_iter(),
        )
    }

    #[test]
    fn only_the_same_unique_firmware_uuid_is_proof() {
        assert_eq!(prove(OURS, OURS, THEIRS), Ok(()));
        assert_eq!(
            prove(OURS, OURS, OURS),
            Err(Unproven::Shared("other".to_owned()))
        );
        assert_eq!(prove("", OURS, THEIRS), Err(Unproven::NoneBefore));
        assert!(matches!(
            prove(THEIRS, OURS, ""),
            Err(Unproven::Changed { .. })
        ));

        let blank = [
            "",
            "not settable",
            "00000000-0000-0000-0000-000000000000",
            "ffffffff-ffff-ffff-ffff-ffffffffffff",
        ];
        for uuid in blank.into_iter().chain(PLACEHOLDER_UUIDS) {
            assert_eq!(prove(uuid, uuid, THEIRS), Err(Unproven::NoneNow), "{uuid}");
        }
    }

    #[test]
    fn agents_recognise_the_rejection() {
        assert!(
            Rejection::OtherAgent { node: "n".into() }
                .to_string()
                .starts_with(NODE_NAME_TAKEN)
        );
    }
}
