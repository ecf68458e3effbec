//! Paths, as operators write them in flags, variables and the configuration file.

use std::path::{Path, PathBuf};

/// Why a path is probably a mistake. Each message says what is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPath {
    /// It would stand for the working directory.
    #[error("a path that is not empty")]
    Empty,
    /// No shell has expanded it.
    #[error("a path with ~ and variables written out, because they are not expanded here")]
    Unexpanded,
    /// It is a URL.
    #[error("a local path, not a URL")]
    Url,
    /// It has whitespace or quotes at an end, or a control character.
    #[error("a path without control characters, and without spaces or quotes around it")]
    Stray,
}

/// Rejects a path that is almost certainly a mistake. An existing path is accepted, whatever its
/// name.
pub fn checked(path: PathBuf) -> Result<PathBuf, BadPath> {
    match find_mistake(&path) {
        Some(mistake) if path.symlink_metadata().is_err() => Err(mistake),
        _ => Ok(path),
    }
}

fn find_mistake(path: &Path) -> Option<BadPath> {
    let text = path.to_string_lossy();
    let is_stray = |c: char| c.is_whitespace() || ['"', '\''].contains(&c);
    let scheme = text.split_once(":/").map(|(scheme, _)| scheme);
    if text.is_empty() {
        Some(BadPath::Empty)
    } else if text.starts_with(['~', '$'])
        || ["/$", "$(", "${"]
            .iter()
            .any(|variable| text.contains(variable))
    {
        Some(BadPath::Unexpanded)
    } else if scheme.is_some_and(|scheme| scheme.chars().all(|c| c.is_ascii_alphanumeric())) {
        Some(BadPath::Url)
    } else if text.starts_with(is_stray)
        || text.ends_with(is_stray)
        || text.contains(char::is_control)
    {
        Some(BadPath::Stray)
    } else {
        None
    }
}
