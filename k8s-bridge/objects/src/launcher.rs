//! The launcher Pods in which KubeVirt runs VMs.

use holdfast_statemachine::Name;
use jiff::Timestamp;

use super::ObjectMeta;

/// The label of a live migration's target. KubeVirt never removes it, so the next migration's
/// source has it too.
pub const MIGRATION_LABEL: &str = "kubevirt.io/migrationJobUID";

/// A Pod that a VirtualMachineInstance controls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launcher {
    instance_uid: Name,
    migration: Option<Name>,
    created: Option<Timestamp>,
}

impl Launcher {
    /// `None` for any other Pod.
    pub fn from_pod(pod: &ObjectMeta) -> Option<Launcher> {
        let owner = pod.controller()?;
        let is_instance = &*owner.kind == "VirtualMachineInstance"
            && owner.api_version.starts_with("kubevirt.io/");
        Some(Launcher {
            instance_uid: owner.uid.clone().filter(|_| is_instance)?,
            migration: pod
                .labels
                .get(MIGRATION_LABEL)
                .filter(|uid| !uid.is_empty())
                .cloned(),
            created: pod.creation_timestamp,
        })
    }

    /// Whether KubeVirt created this Pod as a migration's target. It never restarts a Pod, so that
    /// holds at each ADD.
    pub fn is_migration_target(&self) -> bool {
        self.migration.is_some()
    }

    /// Whether this Pod is the target of a live migration from `source`.
    pub fn is_migration_target_of(&self, source: &Launcher) -> bool {
        self.instance_uid == source.instance_uid
            && self.is_migration_target()
            && self.migration != source.migration
            && self.created >= source.created
    }
}

#[test]
fn a_target_is_a_newer_pod_of_the_same_instance_with_its_own_migration() {
    let launcher = |instance: &str, migration: Option<&str>, created| Launcher {
        instance_uid: instance.into(),
        migration: migration.map(Name::from),
        created: Timestamp::from_second(created).ok(),
    };
    let first = launcher("vmi", None, 1);
    let migrated = launcher("vmi", Some("m1"), 2);
    assert!(migrated.is_migration_target_of(&first));
    assert!(launcher("vmi", Some("m2"), 3).is_migration_target_of(&migrated));
    for other in [
        first,
        launcher("vmi", None, 3),
        launcher("vmi", Some("m1"), 3),
        launcher("vmi", Some("m0"), 1),
        launcher("next", Some("m2"), 3),
    ] {
        assert!(!other.is_migration_target_of(&migrated), "{other:?}");
    }
}
