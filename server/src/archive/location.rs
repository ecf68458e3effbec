//! The archive's location: a directory or an S3 bucket.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::local::LocalFileSystem;
use object_store::prefix::PrefixStore;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use super::error::ArchiveError;
use crate::path;

/// Retries per request. The archiver also retries, and counts its failures.
const RETRIES: usize = 3;
/// How long a request may take with its body and its retries. The client's default of 30 s is too
/// short for a large snapshot, and its variables cannot turn the limit off.
const TRANSFER_TIMEOUT: Duration = Duration::from_hours(24);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The location of an archive.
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
        let Some(rest) = text.strip_prefix("s3://") else {
            let allowed = |why| format!("s3://BUCKET/PREFIX, or a directory: {why}");
            return path::checked(text.into())
                .map(Location::Directory)
                .map_err(allowed);
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_bucket = !bucket.is_empty()
            && bucket
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !is_bucket || prefix.contains(['?', '$']) || prefix.ends_with(char::is_whitespace) {
            return Err(
                "s3://BUCKET/PREFIX; the AWS_* variables name the server and the credentials"
                    .to_owned(),
            );
        }
        Ok(Location::Bucket(bucket.to_owned(), prefix.to_owned()))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Directory(path) => write!(f, "{}", path.display()),
            Location::Bucket(bucket, prefix) => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

impl Location {
    /// The IDs of the Raft clusters that have objects in the archive.
    pub async fn groups(&self) -> Result<Vec<String>, ArchiveError> {
        let folders = self
            .open()?
            .list_with_delimiter(None)
            .await?
            .common_prefixes;
        let names = folders.iter().map(ToString::to_string);
        Ok(names
            .filter(|name| name.len() == 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .collect())
    }

    pub(super) fn open(&self) -> Result<Arc<dyn ObjectStore>, ArchiveError> {
        match self {
            Location::Directory(path) => Ok(Arc::new(
                LocalFileSystem::new_with_prefix(path)?.with_fsync(true),
            )),
            Location::Bucket(bucket, prefix) => {
                // reqwest 0.13 panics if the process has no provider. An error means that it has
                // one.
                drop(holdfast_api::tls::crypto_provider().install_default());
                let retry = RetryConfig {
                    max_retries: RETRIES,
                    retry_timeout: TRANSFER_TIMEOUT,
                    ..RetryConfig::default()
                };
                let builder = with_timeouts(AmazonS3Builder::from_env());
                let store = builder.with_bucket_name(bucket).with_retry(retry).build()?;
                Ok(Arc::new(PrefixStore::new(store, prefix.as_str())))
            }
        }
    }
}

/// Sets a short read timeout and a long total one, unless `AWS_READ_TIMEOUT` and `AWS_TIMEOUT` are
/// set.
fn with_timeouts(mut builder: AmazonS3Builder) -> AmazonS3Builder {
    for (key, limit) in [
        (ClientConfigKey::Timeout, TRANSFER_TIMEOUT),
        (ClientConfigKey::ReadTimeout, READ_TIMEOUT),
    ] {
        let key = AmazonS3ConfigKey::Client(key);
        if builder.get_config_value(&key) == AmazonS3Builder::new().get_config_value(&key) {
            builder = builder.with_config(key, format!("{}s", limit.as_secs()));
        }
    }
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_directory_or_a_bucket() {
        assert_eq!(
            Location::from_str("s3://b/x/y"),
            Ok(Location::Bucket("b".to_owned(), "x/y".to_owned()))
        );
        assert_eq!(
            Location::from_str("s3://b"),
            Ok(Location::Bucket("b".to_owned(), String::new()))
        );
        assert_eq!(
            Location::from_str("/mnt/b"),
            Ok(Location::Directory("/mnt/b".into()))
        );
        for wrong in [
            "",
            "s3://",
            "gs://b",
            "s3:/b",
            "s3://minio:9000/b",
            "s3://b/x?region=r",
            "~/b",
        ] {
            assert!(Location::from_str(wrong).is_err(), "{wrong}");
        }
        for text in ["s3://b/x/y", "s3://b/", "/mnt/b"] {
            assert_eq!(
                Location::from_str(text).expect("a location").to_string(),
                text
            );
        }
    }

    #[test]
    fn a_download_has_a_read_timeout_unless_the_user_sets_a_total_one() {
        let keys =
            [ClientConfigKey::Timeout, ClientConfigKey::ReadTimeout].map(AmazonS3ConfigKey::Client);
        let limits = |builder| {
            let builder = with_timeouts(builder);
            keys.map(|key| builder.get_config_value(&key).expect("it is set"))
        };
        assert_eq!(limits(AmazonS3Builder::new()), ["86400s", "30s"]);
        assert_eq!(
            limits(AmazonS3Builder::new().with_config(keys[0], "5m")),
            ["5m", "30s"]
        );
    }
}
