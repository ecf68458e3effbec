//! Expands paths and directories into a list of manifest files.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_k8s_objects::problem::Problem;

/// The maximum total size of all files, in bytes: about 50,000 objects.
pub const FILE_MAX: u64 = 64 * 1024 * 1024;
/// The maximum number of files in one input, so that a directory given by mistake is rejected
/// early.
const FILES_MAX: usize = 10_000;
/// The maximum directory depth, which ends a loop of symbolic links.
const DEPTH_MAX: usize = 16;
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Input {
    Stdin,
    File(PathBuf),
}

impl Input {
    pub(super) fn name(&self) -> Arc<str> {
        match self {
            Input::Stdin => "-".into(),
            Input::File(path) => path.to_string_lossy().into(),
        }
    }

    /// Reads the whole input, if it fits into the bytes that are `left` of [`FILE_MAX`].
    pub(super) fn load(&self, stdin: &mut dyn Read, left: &mut u64) -> Result<Vec<u8>, Problem> {
        let mut bytes = Vec::new();
        let read = match self {
            Input::Stdin => stdin.take(*left + 1).read_to_end(&mut bytes),
            Input::File(path) => {
                File::open(path).and_then(|file| file.take(*left + 1).read_to_end(&mut bytes))
            }
        };
        read.map_err(|error| Problem::Unreadable {
            path: PathBuf::from(self.name().as_ref()),
            error,
        })?;
        let rest = left.checked_sub(bytes.len() as u64);
        *left = rest.ok_or_else(|| Problem::TooLarge {
            file: self.name(),
            limit: FILE_MAX,
        })?;
        Ok(bytes)
    }
}

/// Returns the inputs that these paths name, in order, and the errors for the rest.
pub(super) fn expand_paths(paths: &[PathBuf]) -> (Vec<Input>, Vec<Problem>) {
    let mut found = Vec::new();
    let mut problems = Vec::new();
    for path in paths {
        if path.as_os_str() == "-" {
            found.push(Input::Stdin);
        } else {
            match fs::metadata(path) {
                Ok(metadata) if metadata.is_dir() => {
                    walk_directory(path, 0, &mut found, &mut problems);
                }
                Ok(_) => found.push(Input::File(path.clone())),
                Err(error) => problems.push(Problem::Unreadable {
                    path: path.clone(),
                    error,
                }),
            }
        }
    }
    (found, problems)
}

fn walk_directory(path: &Path, depth: usize, found: &mut Vec<Input>, problems: &mut Vec<Problem>) {
    let path = path.to_owned();
    if depth == DEPTH_MAX {
        return problems.push(Problem::TooMany {
            path,
            what: "nested directories",
            limit: DEPTH_MAX,
        });
    }
    let entries = fs::read_dir(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = match entries {
        Ok(entries) => entries,
        Err(error) => return problems.push(Problem::Unreadable { path, error }),
    };
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        // Stop at the first limit: symbolic links may reach it by countless paths.
        if matches!(problems.last(), Some(Problem::TooMany { .. })) {
            return;
        }
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        let path = entry.path();
        let wanted = path
            .extension()
            .is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known));
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => walk_directory(&path, depth + 1, found, problems),
            Ok(_) if wanted && found.len() == FILES_MAX => {
                return problems.push(Problem::TooMany {
                    path,
                    what: "files",
                    limit: FILES_MAX,
                });
            }
            Ok(_) if wanted => found.push(Input::File(path)),
            Err(error) if wanted => problems.push(Problem::Unreadable { path, error }),
            Ok(_) | Err(_) => {}
        }
    }
}
