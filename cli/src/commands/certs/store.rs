//! Certificate storage: a directory, or Kubernetes Secrets.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use holdfast_server::kubeconfig::Kubeconfig;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use super::bundle::{
    AUTHORITIES, CA_CONFIG_MAP, CERTIFICATE, Files, NEXT_CERTIFICATE, NEXT_KEY,
    PREVIOUS_CERTIFICATE, SECRET_PREFIX,
};
use crate::failure::Failure;

/// No object has this `resourceVersion`, so a write with it creates the Secret or fails.
const NO_VERSION: &str = "1";
/// The field manager for server-side apply.
const FIELD_MANAGER: &str = "holdfast-certs";

/// Certificate storage: a directory, or Kubernetes Secrets.
pub enum Store {
    /// One subdirectory for each bundle.
    Directory(PathBuf),
    /// One Secret for each bundle.
    Secrets { client: Client, namespace: String },
}

/// A bundle as it was read from the store.
pub struct StoredBundle {
    /// `None` if the bundle does not exist.
    pub files: Option<Files>,
    /// The Secret's `resourceVersion`. It is empty for a directory.
    version: String,
}

impl Store {
    pub async fn connect_to_secrets(
        kubeconfig: &Kubeconfig,
        namespace: String,
    ) -> Result<Store, Failure> {
        Ok(Store::Secrets {
            client: kubeconfig.client().await?,
            namespace,
        })
    }

    /// Reads a bundle.
    pub async fn read(&self, name: &str) -> Result<StoredBundle, Failure> {
        match self {
            Store::Directory(root) => Ok(StoredBundle {
                files: read_directory(&root.join(name))?,
                version: String::new(),
            }),
            Store::Secrets { client, namespace } => {
                let name = format!("{SECRET_PREFIX}{name}");
                let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
                let secret = secrets
                    .get_opt(&name)
                    .await
                    .map_err(|error| api_error("Secret", &name, &error))?;
                let Some(secret) = secret else {
                    return Ok(StoredBundle {
                        files: None,
                        version: NO_VERSION.to_owned(),
                    });
                };
                let text = |(key, ByteString(value)): (String, ByteString)| {
                    let value = String::from_utf8(value);
                    value
                        .map(|value| (key, value))
                        .map_err(|_| Failure::Usage(format!("Secret {name} is not UTF-8")))
                };
                let files: Result<Files, Failure> = secret
                    .data
                    .unwrap_or_default()
                    .into_iter()
                    .map(text)
                    .collect();
                Ok(StoredBundle {
                    files: Some(files?),
                    version: secret.metadata.resource_version.unwrap_or_default(),
                })
            }
        }
    }

    /// Replaces a bundle. Fails if its Secret has changed since it was read, which means that
    /// another process is renewing certificates.
    pub async fn write(
        &self,
        name: &str,
        files: Files,
        previous: &StoredBundle,
    ) -> Result<(), Failure> {
        match self {
            Store::Directory(root) => Ok(write_directory(&root.join(name), &files)?),
            Store::Secrets { client, namespace } => {
                let name = format!("{SECRET_PREFIX}{name}");
                let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
                let of_type = if files.contains_key(CERTIFICATE) {
                    "kubernetes.io/tls"
                } else {
                    "Opaque"
                };
                let data: BTreeMap<String, ByteString> = files
                    .into_iter()
                    .map(|(key, value)| (key, ByteString(value.into_bytes())))
                    .collect();
                // With server-side apply, the request names the object that it creates. So RBAC can
                // limit `create` to certain names.
                let patch = Patch::Apply(json!({
                    "apiVersion": "v1", "kind": "Secret", "type": of_type,
                    "metadata": {"name": name, "resourceVersion": previous.version}, "data": data,
                }));
                let written = secrets
                    .patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &patch)
                    .await;
                written
                    .map(drop)
                    .map_err(|error| api_error("Secret", &name, &error))
            }
        }
    }

    /// Publishes the CA bundle as a ConfigMap. A directory needs none, because its `ca.crt` files
    /// are world-readable.
    pub async fn publish_ca_bundle(&self, authorities: &str) -> Result<(), Failure> {
        let Store::Secrets { client, namespace } = self else {
            return Ok(());
        };
        let maps = Api::<ConfigMap>::namespaced(client.clone(), namespace);
        let patch = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CA_CONFIG_MAP}, "data": {AUTHORITIES: authorities},
        }));
        let written = maps
            .patch(
                CA_CONFIG_MAP,
                &PatchParams::apply(FIELD_MANAGER).force(),
                &patch,
            )
            .await;
        written
            .map(drop)
            .map_err(|error| api_error("ConfigMap", CA_CONFIG_MAP, &error))
    }
}

fn api_error(kind: &str, name: &str, error: &kube::Error) -> Failure {
    match error {
        kube::Error::Api(status) => Failure::Usage(format!("{kind} {name}: {}", status.message)),
        error => Failure::Usage(format!("{kind} {name}: {error}")),
    }
}

fn read_directory(directory: &Path) -> Result<Option<Files>, Failure> {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Failure::Usage(format!("{}: {error}", directory.display()))),
    };
    let mut files = Files::new();
    for entry in entries {
        let path = entry?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let text = std::fs::read_to_string(&path);
        files.insert(
            name,
            text.map_err(|error| Failure::Usage(format!("{}: {error}", path.display())))?,
        );
    }
    Ok(Some(files))
}

/// Writes each file atomically. Only certificates are world-readable.
fn write_directory(directory: &Path, files: &Files) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    for (name, text) in files {
        let mut file = tempfile::Builder::new()
            .prefix(".new-")
            .tempfile_in(directory)?;
        file.write_all(text.as_bytes())?;
        let mode = if Path::new(name).extension().is_some_and(|of| of == "crt") {
            0o644
        } else {
            0o600
        };
        file.as_file()
            .set_permissions(std::fs::Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist(directory.join(name))?;
    }
    // Remove the files of a finished rotation. Any other file may be the user's.
    let unwanted = [NEXT_CERTIFICATE, NEXT_KEY, PREVIOUS_CERTIFICATE]
        .into_iter()
        .filter(|name| !files.contains_key(*name));
    unwanted
        .map(|name| directory.join(name))
        .filter(|path| path.exists())
        .try_for_each(std::fs::remove_file)?;
    Ok(())
}
