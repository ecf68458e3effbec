//! Where an archive is.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, RetryConfig};

use super::error::ArchiveError;

/// How often a request is repeated. The archiver tries again by itself, and counts its failures.
const RETRIES: usize = 3;

/// Where an archive is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// A directory. It has to exist, so that a volume that is not mounted is noticed.
    Directory(PathBuf),
    /// A bucket and a prefix in it. The `AWS_...` variables name the server and the credentials.
    Bucket(String, String),
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Location, String> {
        match text.strip_prefix("s3://").map(|rest| rest.split_once('/').unwrap_or((rest, ""))) {
            Some((bucket, prefix)) if !bucket.is_empty() => Ok(Location::Bucket(bucket.to_owned(), prefix.to_owned())),
            None if !text.is_empty() && !text.contains("://") => Ok(Location::Directory(text.into())),
            _ => Err("a directory, or s3://BUCKET/PREFIX".to_owned()),
        }
    }
}

impl Location {
    /// The ids of the groups of which the archive has something.
    pub async fn groups(&self) -> Result<Vec<String>, ArchiveError> {
        let folders = self.open()?.list_with_delimiter(None).await?.common_prefixes;
        let names = folders.iter().map(ToString::to_string);
        Ok(names.filter(|name| name.len() == 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit())).collect())
    }

    pub(super) fn open(&self) -> Result<Arc<dyn ObjectStore>, ArchiveError> {
        match self {
            Location::Directory(path) => Ok(Arc::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true))),
            Location::Bucket(bucket, prefix) => {
                // reqwest 0.13 panics if the process has no provider. An error means that it has one.
                drop(rustls::crypto::ring::default_provider().install_default());
                let retry = RetryConfig { max_retries: RETRIES, ..RetryConfig::default() };
                let store = AmazonS3Builder::from_env().with_bucket_name(bucket).with_retry(retry).build()?;
                Ok(Arc::new(PrefixStore::new(store, prefix.as_str())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_directory_or_a_bucket() {
        assert_eq!(Location::from_str("s3://b/x/y"), Ok(Location::Bucket("b".to_owned(), "x/y".to_owned())));
        assert_eq!(Location::from_str("s3://b"), Ok(Location::Bucket("b".to_owned(), String::new())));
        assert_eq!(Location::from_str("/mnt/b"), Ok(Location::Directory("/mnt/b".into())));
        for wrong in ["", "s3://", "gs://b"] {
            assert!(Location::from_str(wrong).is_err(), "{wrong}");
        }
    }
}
