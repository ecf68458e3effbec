//! Runs a Pod's container as a process on this machine, because there is no kubelet.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use holdfast_test_support::command;
use k8s_openapi::api::core::v1::{ConfigMap, EnvVar, Pod, Secret, Volume};
use kube::{Api, Client};

/// A process with the arguments, the environment and the files of a Pod's only container. `places`
/// maps names of the Pod to names on this machine. The volumes become directories in `directory`.
pub async fn process(
    client: &Client,
    pod: &Pod,
    directory: &Path,
    mut places: BTreeMap<String, String>,
) -> Command {
    let spec = pod.spec.as_ref().expect("a Pod has a spec");
    let container = &spec.containers[0];
    for mount in container.volume_mounts.iter().flatten() {
        let volume = spec
            .volumes
            .iter()
            .flatten()
            .find(|volume| volume.name == mount.name)
            .expect("a volume");
        let here = directory.join(&mount.name);
        std::fs::create_dir_all(&here).expect("a directory");
        for (name, content) in files(client, pod, volume).await {
            std::fs::write(here.join(name), content).expect("writes");
        }
        places.insert(
            mount.mount_path.clone(),
            here.to_str().expect("text").to_owned(),
        );
    }
    let mut known = BTreeMap::new();
    for variable in container.env.iter().flatten() {
        let value = value(client, pod, variable, &known).await;
        known.insert(variable.name.clone(), value);
    }
    let here = |text: &str| {
        places.iter().fold(text.to_owned(), |text, (there, here)| {
            text.replace(there, here)
        })
    };
    let mut process = command();
    process.args(
        container
            .args
            .iter()
            .flatten()
            .map(|arg| here(&expanded(arg, &known))),
    );
    process.envs(known.iter().map(|(name, value)| (name, here(value))));
    // The temporary directory that stands for the volume may be on tmpfs.
    process.env_remove("HOLDFAST_REQUIRE_PERSISTENT_STORAGE");
    process
}

/// The files of a volume. One that is claimed begins empty, and the token of the ServiceAccount is
/// left out.
async fn files(client: &Client, pod: &Pod, volume: &Volume) -> BTreeMap<String, Vec<u8>> {
    if let Some(source) = &volume.secret {
        secret(client, pod, source.secret_name.as_deref().expect("a name")).await
    } else if let Some(source) = &volume.config_map {
        let maps = Api::<ConfigMap>::namespaced(client.clone(), namespace(pod));
        let data = maps
            .get(&source.name)
            .await
            .expect("the ConfigMap is there")
            .data;
        data.into_iter()
            .flatten()
            .map(|(name, text)| (name, text.into_bytes()))
            .collect()
    } else {
        BTreeMap::new()
    }
}

async fn secret(client: &Client, pod: &Pod, name: &str) -> BTreeMap<String, Vec<u8>> {
    let secrets = Api::<Secret>::namespaced(client.clone(), namespace(pod));
    let secret = secrets.get(name).await.expect("the Secret is there");
    secret
        .data
        .into_iter()
        .flatten()
        .map(|(name, value)| (name, value.0))
        .collect()
}

fn namespace(pod: &Pod) -> &str {
    pod.metadata
        .namespace
        .as_deref()
        .expect("a Pod has a namespace")
}

async fn value(
    client: &Client,
    pod: &Pod,
    variable: &EnvVar,
    known: &BTreeMap<String, String>,
) -> String {
    let Some(from) = &variable.value_from else {
        return expanded(variable.value.as_deref().unwrap_or_default(), known);
    };
    if let Some(key) = &from.secret_key_ref {
        let value = secret(client, pod, &key.name)
            .await
            .remove(&key.key)
            .expect("the Secret has the key");
        return String::from_utf8(value).expect("text");
    }
    let path = &from
        .field_ref
        .as_ref()
        .expect("a field or a secret")
        .field_path;
    match path.as_str() {
        "metadata.name" => pod.metadata.name.clone().expect("a Pod has a name"),
        "metadata.namespace" => namespace(pod).to_owned(),
        path => panic!("{path} is known when the Pod runs"),
    }
}

/// Replaces `$(NAME)` by the value of the variable, as the kubelet does.
fn expanded(text: &str, known: &BTreeMap<String, String>) -> String {
    known.iter().fold(text.to_owned(), |text, (name, value)| {
        text.replace(&format!("$({name})"), value)
    })
}
