//! Role bindings for users and groups.

use std::path::{Path, PathBuf};

use holdfast_api::tls::Identity;
use serde::Deserialize;

use super::role::Role;

/// The users and groups that are bound to each role.
///
/// Without a file these are the groups `holdfast:nodes`, `holdfast:viewers`, `holdfast:operators`
/// and `holdfast:admins`. A file replaces these defaults.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bindings {
    #[serde(default)]
    node: Subjects,
    #[serde(default)]
    viewer: Subjects,
    #[serde(default)]
    operator: Subjects,
    #[serde(default)]
    admin: Subjects,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Subjects {
    users: Vec<String>,
    groups: Vec<String>,
}

/// Why a file of bindings cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct BindingsError {
    path: PathBuf,
    source: Box<dyn std::error::Error + Send + Sync>,
}

impl Default for Bindings {
    fn default() -> Bindings {
        let group = |name: &str| Subjects {
            users: Vec::new(),
            groups: vec![name.to_owned()],
        };
        Bindings {
            node: group("holdfast:nodes"),
            viewer: group("holdfast:viewers"),
            operator: group("holdfast:operators"),
            admin: group("holdfast:admins"),
        }
    }
}

impl Bindings {
    /// Reads a YAML file such as `{operator: {users: [alice], groups: [platform]}}`.
    pub fn read(path: &Path) -> Result<Bindings, BindingsError> {
        let failed = |source| BindingsError {
            path: path.to_owned(),
            source,
        };
        let text = std::fs::read_to_string(path).map_err(|error| failed(error.into()))?;
        serde_saphyr::from_str(&text).map_err(|error| failed(error.into()))
    }

    /// The highest role bound to an identity.
    pub fn role(&self, identity: &Identity) -> Option<Role> {
        let roles = [
            (Role::Admin, &self.admin),
            (Role::Operator, &self.operator),
            (Role::Viewer, &self.viewer),
            (Role::Node, &self.node),
        ];
        roles
            .into_iter()
            .find(|(_, subjects)| subjects.contains(identity))
            .map(|(role, _)| role)
    }
}

impl Subjects {
    fn contains(&self, identity: &Identity) -> bool {
        self.users.contains(&identity.user) || self.groups.iter().any(|group| identity.is_in(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity_of(user: &str, groups: &[&str]) -> Identity {
        Identity {
            user: user.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
        }
    }

    fn read(text: &str) -> Result<Bindings, BindingsError> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("it is written");
        Bindings::read(file.path())
    }

    #[test]
    fn a_user_gets_the_highest_bound_role() {
        let bindings = Bindings::default();
        assert_eq!(
            bindings.role(&identity_of("x", &["holdfast:viewers", "holdfast:admins"])),
            Some(Role::Admin)
        );
        assert_eq!(bindings.role(&identity_of("x", &["others"])), None);
        assert_eq!(bindings.role(&Identity::default()), None);
        let bindings =
            read("operator: {users: [alice]}\nviewer: {groups: [staff]}\n").expect("is right");
        assert_eq!(
            bindings.role(&identity_of("alice", &["staff"])),
            Some(Role::Operator)
        );
        assert_eq!(
            bindings.role(&identity_of("bob", &["staff"])),
            Some(Role::Viewer)
        );
        assert_eq!(
            bindings.role(&identity_of("x", &["holdfast:admins"])),
            None,
            "the file alone counts"
        );
    }

    #[test]
    fn an_unknown_key_is_named_in_the_error() {
        for (text, word) in [
            ("operators: {users: [a]}", "operators"),
            ("admin: {user: [a]}", "user"),
            ("- a", ""),
        ] {
            let why = read(text).expect_err(text).to_string();
            assert!(why.contains(word), "{why}");
        }
    }
}
