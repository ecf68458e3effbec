//! An API server cleared of previous tests' objects, and a kubeconfig for the Kubernetes bridge.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use holdfast_k8s_objects::crds;
use k8s_openapi::api::authentication::v1::BoundObjectReference;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::api::{Api, Kind};
use super::{Harness, PATIENCE, PAUSE, egress, external_pool, pool, range, set};
use crate::control_plane::{ControlPlane, Exclusive, control_plane};

/// The user that the bridge is.
pub const USER: &str = "system:serviceaccount:holdfast:holdfast";

/// The emptied control plane, for one test alone.
pub struct Fixture {
    /// The objects, as the administrator sees them.
    pub api: Api,
    control_plane: Exclusive,
    directory: TempDir,
    /// The number of bytes in the audit log that belong to earlier tests.
    asked_before: u64,
    /// Whether the definitions are Antrea's, without Holdfast's label.
    beside_antrea: bool,
    /// What kubectl does when the test is over, the last first.
    at_end: Mutex<Vec<Vec<String>>>,
}

impl Fixture {
    /// Waits until all pools, Egresses, Nodes, StatefulSets and Pods of earlier tests are gone.
    pub async fn empty() -> Fixture {
        let control_plane = control_plane();
        control_plane.apply_base();
        let api = Api::new(control_plane.client().await);
        clear(&api).await;
        forget_groups(&api).await;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let asked_before = control_plane.audit_length();
        let fixture = Fixture {
            api,
            control_plane,
            directory,
            asked_before,
            beside_antrea: false,
            at_end: Mutex::default(),
        };
        fixture.rotate_token().await;
        let kubeconfig = fixture.control_plane.kubeconfig_for(&fixture.token_file());
        std::fs::write(fixture.kubeconfig(), kubeconfig).expect("writes");
        fixture
    }

    /// The same with Antrea's definitions. The bridge has the rights of mode `antrea`.
    pub async fn beside_antrea() -> Fixture {
        let mut fixture = Fixture::empty().await;
        fixture.beside_antrea = true;
        let label = format!("{}-", crds::LABEL);
        let plane = fixture.control_plane();
        plane
            .kubectl(
                &[
                    &["label", "customresourcedefinition"],
                    &crds::NAMES[..],
                    &[&label],
                ]
                .concat(),
            )
            .expect(0);
        let rights = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/antrea/rbac.yaml");
        let apply = ["apply", "--server-side", "--validate=strict", "-f", rights];
        plane.kubectl(&apply).expect(0);
        fixture
    }

    /// The option that selects the fitting mode.
    pub fn mode(&self) -> &'static str {
        if self.beside_antrea {
            "--kubernetes=antrea"
        } else {
            "--kubernetes"
        }
    }

    /// Whether Antrea's controller and agents write the same objects.
    pub fn is_beside_antrea(&self) -> bool {
        self.beside_antrea
    }

    /// Starts three replicas that follow this API server.
    pub fn start_group(self, options: &[&str]) -> Harness {
        Harness::of(self, options)
    }

    /// The control plane.
    pub fn control_plane(&self) -> &ControlPlane {
        &self.control_plane
    }

    /// The bridge's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.path().join("kubeconfig")
    }

    fn token_file(&self) -> PathBuf {
        self.directory.path().join("token")
    }

    /// Gives the bridge another token of its ServiceAccount, and makes the previous one invalid.
    pub async fn rotate_token(&self) {
        static ROTATIONS: AtomicUsize = AtomicUsize::new(0);
        let former = self.api.list_in(Kind::Secret, "holdfast").await;
        let name = format!("token-{}", ROTATIONS.fetch_add(1, Ordering::Relaxed));
        let secret = json!({"metadata": {"name": name, "namespace": "holdfast"}});
        let secret = self.api.create(Kind::Secret, &secret).await;
        let bound = BoundObjectReference {
            api_version: Some("v1".into()),
            kind: Some("Secret".into()),
            name: Some(name),
            uid: secret["metadata"]["uid"].as_str().map(Into::into),
        };
        let token = self
            .control_plane
            .token_of("holdfast", "holdfast", Some(bound))
            .await;
        write_at_once(&self.token_file(), &token);
        for secret in former {
            self.api
                .delete(Kind::Secret, "holdfast", name_of(&secret))
                .await;
        }
    }

    /// Creates a Namespace for this test. Its name begins with `start`.
    pub async fn namespace(&self, start: &str) -> String {
        static NAMESPACES: AtomicUsize = AtomicUsize::new(0);
        let name = format!(
            "harness-{start}-{}",
            NAMESPACES.fetch_add(1, Ordering::Relaxed)
        );
        self.api
            .create(Kind::Namespace, &json!({"metadata": {"name": name}}))
            .await;
        // A Pod cannot be created before its namespace has a ServiceAccount.
        self.api
            .until(
                Kind::ServiceAccount,
                &name,
                "default",
                "a ServiceAccount",
                |it| it.is_some(),
            )
            .await;
        name
    }

    /// The requests of the bridge's user since the test began, each once.
    pub fn asked(&self) -> Vec<Value> {
        let all = self
            .control_plane
            .audit_since(self.asked_before)
            .into_iter();
        let bridge = all.filter(|event| event["user"]["username"] == USER);
        let mut seen = BTreeSet::new();
        // The log has a watch twice, at its begin and at its end.
        bridge
            .filter(|event| seen.insert(event["auditID"].to_string()))
            .collect()
    }

    /// Lets another Raft cluster watch this API server at once, as if the previous one had been
    /// gone for long.
    pub async fn forget_groups(&self) {
        forget_groups(&self.api).await;
    }

    /// Runs kubectl with these arguments when the test is over, before what earlier calls ask for.
    pub fn at_end(&self, args: &[&str]) {
        let args = args.iter().map(ToString::to_string).collect();
        self.at_end.lock().push(args);
    }

    /// Installs another project's CRD until the test is over. Its objects go with it.
    pub fn install_foreign_crd(&self, file: &str) {
        self.at_end(&[
            "delete",
            "--ignore-not-found",
            "-f",
            &self.control_plane.install_foreign_crd(file),
        ]);
    }

    /// The writes of the bridge's user so far, without those of the Lease that it renews.
    pub fn writes(&self) -> Vec<Value> {
        let write = |event: &Value| {
            !["get", "list", "watch"]
                .iter()
                .any(|verb| event["verb"] == *verb)
                && event["objectRef"]["resource"] != "leases"
        };
        self.asked().into_iter().filter(write).collect()
    }

    /// Creates one object of each kind that is followed, and waits until the bridge has reacted to
    /// each. Then the bridge has also seen all earlier changes to objects of these kinds. The
    /// objects are deleted again. (In mode `antrea` nothing shows that a Pod was seen.)
    pub async fn sync_watches(&self) {
        static SYNCS: AtomicUsize = AtomicUsize::new(0);
        let name = format!("sync-{}", SYNCS.fetch_add(1, Ordering::Relaxed));
        let namespace = self.namespace("sync").await;
        // These addresses are reserved for documentation, and no test uses them otherwise.
        let only = [range("198.51.100.10", "198.51.100.10")];
        self.api
            .create(Kind::IpPool, &pool(&name, &only, "198.51.100.1", 24))
            .await;
        if !self.beside_antrea {
            self.sync_egress_watches(&name).await;
        }
        self.api
            .create(Kind::StatefulSet, &set(&namespace, &name, 1, &name))
            .await;
        let phase = if self.beside_antrea {
            "Reserved"
        } else {
            "Allocated"
        };
        let has_phase = |it: Option<&Value>| {
            it.is_some_and(|it| {
                it.pointer("/status/ipAddresses/0/phase")
                    .is_some_and(|it| it == phase)
            })
        };
        self.api
            .until(Kind::IpPool, "", &name, "the Pod's address", has_phase)
            .await;
        self.api.delete(Kind::StatefulSet, &namespace, &name).await;
        // The garbage collector may pause for up to a minute after the API server was unreachable.
        let pod = format!("{name}-0");
        self.api
            .until_within(
                PATIENCE * 3,
                (Kind::Pod, &namespace, &pod),
                "no Pod",
                |it| it.is_none(),
            )
            .await;
        self.api.delete(Kind::IpPool, "", &name).await;
        self.api.delete(Kind::Namespace, "", &namespace).await;
    }

    /// The objects that are not followed in mode `antrea`.
    async fn sync_egress_watches(&self, name: &str) {
        let external = external_pool(name, &[range("203.0.113.10", "203.0.113.10")]);
        self.api.create(Kind::ExternalIpPool, &external).await;
        // A static Egress uses no capacity of a Node.
        self.api
            .create(
                Kind::Egress,
                &egress(name, &json!({"egressIP": "203.0.113.11"})),
            )
            .await;
        for kind in [Kind::ExternalIpPool, Kind::Egress] {
            let written =
                |it: Option<&Value>| it.is_some_and(|it| it["status"]["holdfast"].is_object());
            self.api.until(kind, "", name, "a status", written).await;
            self.api.delete(kind, "", name).await;
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for args in self.at_end.get_mut().drain(..).rev() {
            let ran = self
                .control_plane
                .kubectl(&args.iter().map(String::as_str).collect::<Vec<_>>());
            // A second panic would abort the tests.
            assert!(
                ran.code == 0 || std::thread::panicking(),
                "{args:?}: {ran:#?}"
            );
        }
        if self.beside_antrea {
            let base = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
            let rights = self
                .control_plane
                .kubectl(&["apply", "--server-side", "-k", base]);
            for restored in [self.control_plane.apply_crds(), rights] {
                // A second panic would abort the tests.
                assert!(
                    restored.code == 0 || std::thread::panicking(),
                    "{restored:#?}"
                );
            }
        }
    }
}

/// Writes a file so that a reader sees either the previous text or this one.
fn write_at_once(path: &Path, text: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, text).expect("writes");
    std::fs::rename(&new, path).expect("renames");
}

/// An object's name.
pub fn name_of(object: &Value) -> &str {
    object["metadata"]["name"]
        .as_str()
        .expect("an object has a name")
}

/// An object's namespace. It is empty for a cluster-scoped object.
pub fn namespace_of(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// Whether an earlier test left this object.
fn is_left(object: &Value) -> bool {
    match object["kind"].as_str() {
        Some("Namespace") => name_of(object).starts_with("harness-"),
        // Events about cluster-scoped objects are in the default namespace, and would be taken for
        // Events about an object of the same name.
        Some("Event") => true,
        _ => namespace_of(object).is_empty() || namespace_of(object).starts_with("harness-"),
    }
}

/// Deletes the Lease of the Raft cluster that watched this API server last.
async fn forget_groups(api: &Api) {
    api.delete(Kind::Lease, "kube-system", "holdfast").await;
}

async fn clear(api: &Api) {
    // StatefulSets go first, because they would create their Pods again.
    let kinds = [
        Kind::StatefulSet,
        Kind::Pod,
        Kind::Egress,
        Kind::BgpPolicy,
        Kind::IpPool,
        Kind::ExternalIpPool,
        Kind::Node,
        Kind::Service,
        Kind::Event,
    ];
    let deadline = Instant::now() + PATIENCE;
    for kind in kinds {
        loop {
            let left: Vec<_> = api.list(kind).await.into_iter().filter(is_left).collect();
            if left.is_empty() {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "{kind:?} of former tests do not go"
            );
            for object in &left {
                api.delete_now(kind, namespace_of(object), name_of(object))
                    .await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    // The namespaces are empty, so it does not matter when they are gone.
    for namespace in api.list(Kind::Namespace).await.into_iter().filter(is_left) {
        api.delete(Kind::Namespace, "", name_of(&namespace)).await;
    }
}
