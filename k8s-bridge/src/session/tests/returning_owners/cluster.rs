//! A whole bridge on a fake API server, with stand-ins for the controllers, the scheduler, the
//! kubelet and Multus.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use holdfast_fake_api::{Api, sign};
use holdfast_k8s_objects::crds;
use holdfast_k8s_translate::annotations::POOLS;
use holdfast_statemachine::attachment::{Attach, AttachClaim, AttachmentId, Detach, PutAgent};
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::set_aside::{AttachRetained, SetAsideReason};
use holdfast_statemachine::{Action, Adopt, Command, Family, Name, Source};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::manifests::{self, NETWORKS, path, text};
use crate::in_memory::InMemory;
use crate::ledger::Ledger;
use crate::pods::PodView;
use crate::session::{Options, Unfit, run};

const NETWORK_STATUS: &str = "k8s.v1.cni.cncf.io/network-status";

/// One IP of an owner: the owner's name, the ordinal, and the family.
pub type Slot = (String, u32, Family);

pub struct Cluster {
    pub ledger: InMemory,
    pub api: Api,
    paths: BTreeSet<String>,
    pods: Arc<PodView>,
    /// The number of requests that [`Cluster::list_warnings`] skips.
    forgotten: usize,
    boot: Name,
    bridge: Option<JoinHandle<Unfit>>,
}

/// No two clusters have the same UID.
fn next_uid() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("uid-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

fn controller_reference(version: &str, kind: &str, name: &str, owner: &Value) -> Value {
    json!([{"apiVersion": version, "kind": kind, "name": name, "uid": owner["metadata"]["uid"], "controller": true}])
}

/// The IPs that an object has, or records.
pub fn list_slots(object: &Value) -> Vec<Slot> {
    let owner = text(object, "/metadata/labels/owner");
    let ordinal = text(object, "/metadata/labels/apps.kubernetes.io~1pod-index")
        .parse()
        .unwrap_or(0);
    let count = object["spec"]["replicas"]
        .as_u64()
        .map_or(1, |it| u32::try_from(it).unwrap());
    let pod = object.pointer("/spec/template").unwrap_or(object);
    let is_dual_stack = pod["metadata"]["annotations"][POOLS] == "pods,pods6";
    let families = &Family::ALL[..=usize::from(is_dual_stack)];

    (ordinal..ordinal + count)
        .filter(|_| !owner.is_empty())
        .flat_map(|ordinal| {
            families
                .iter()
                .map(move |family| (owner.to_owned(), ordinal, *family))
        })
        .collect()
}

impl Cluster {
    /// An API server with the CRDs. The bridge does not run yet.
    pub fn new(ledger: InMemory) -> Cluster {
        let api = Api::new();
        for name in crds::NAMES {
            let metadata = json!({"name": name, "labels": {crds::LABEL: crds::STANDALONE}});
            let crd = json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": metadata});
            api.put(
                &format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}"),
                |it| *it = crd,
            );
        }
        for (version, plural) in [
            ("v1", "network-attachment-definitions"),
            ("v1alpha1", "ipamclaims"),
        ] {
            let resource = json!({"name": plural, "singularName": "", "kind": "", "namespaced": true, "verbs": []});
            let group = format!("k8s.cni.cncf.io/{version}");
            api.put_document(
                &format!("/apis/{group}"),
                json!({"groupVersion": group, "resources": [resource]}),
            );
        }

        Cluster {
            ledger,
            api,
            paths: BTreeSet::new(),
            pods: Arc::default(),
            forgotten: 0,
            boot: next_uid().into(),
            bridge: None,
        }
    }

    pub async fn start(&mut self) {
        self.spawn_bridge(Options::default());
        sleep(Duration::from_secs(5)).await;
    }

    pub fn spawn_bridge(&mut self, options: Options) {
        let client = self.api.watching_client();
        let bridge = run(
            self.ledger.clone(),
            client,
            options,
            Arc::default(),
            self.pods.clone(),
        );
        self.bridge = Some(tokio::spawn(bridge));
    }

    pub fn stop(&mut self) {
        if let Some(bridge) = self.bridge.take() {
            bridge.abort();
        }
    }

    /// Another Raft cluster takes over, once the Lease has expired. Returns the previous one's ledger.
    pub async fn replace_ledger(&mut self, ledger: InMemory) -> InMemory {
        self.stop();
        self.pods = Arc::default();
        let previous = std::mem::replace(&mut self.ledger, ledger);
        self.start().await;
        previous
    }

    /// Creates an object, after its Namespace. Like a restore, it skips one that exists.
    pub fn create(&mut self, mut object: Value) {
        if let Some(namespace) = object["metadata"]["namespace"].as_str() {
            self.create(manifests::namespace(namespace));
        }
        if !self.paths.insert(path(&object)) {
            return;
        }

        if object["metadata"]["uid"].is_null() {
            object["metadata"]["uid"] = next_uid().into();
        }
        object["metadata"]["generation"] = 1.into();
        self.api.put(&path(&object), |it| *it = object);
    }

    /// Changes an object as a user would, who then owns its status.
    pub fn edit(&self, object: &Value, change: impl FnOnce(&mut Value)) {
        self.api.put(&path(object), |object| {
            change(object);
            sign(object, "kubectl", "status");
        });
    }

    pub async fn delete(&mut self, object: &Value) {
        let uid = text(object, "/metadata/uid");
        let ids: Vec<AttachmentId> = self.ledger.read(|ledger| {
            ledger
                .tables()
                .attachments()
                .iter()
                .filter(|(_, row)| row.pod.uid == uid)
                .map(|(id, _)| id.clone())
                .collect()
        });
        for id in ids {
            self.propose(Action::Detach(Detach {
                id,
                boot: self.boot.clone(),
            }))
            .await;
        }

        // Otherwise the Pod would count as lost, and its successor would wait for it.
        if object["kind"] == "Pod" {
            self.edit(object, |pod| pod["status"]["phase"] = "Succeeded".into());
        }
        self.paths.remove(&path(object));
        self.api.delete(&path(object));
    }

    pub fn list(&self, kind: &str) -> Vec<Value> {
        self.paths
            .iter()
            .map(|path| self.api.get(path))
            .filter(|it| it["kind"] == kind)
            .collect()
    }

    /// The IPs that Pods run with and that Egresses show.
    pub fn read_ips(&self) -> BTreeMap<Slot, IpAddr> {
        let of_pod = |pod: &Value| {
            let status = serde_json::from_str(
                pod["metadata"]["annotations"][NETWORK_STATUS]
                    .as_str()
                    .unwrap_or("[]"),
            );
            let primary = pod["status"]["podIP"].as_str()?;
            status.unwrap_or(Value::Null)[0]["ips"][0]
                .as_str()
                .unwrap_or(primary)
                .parse()
                .ok()
        };

        let pods = self.list("Pod").into_iter().map(|it| (of_pod(&it), it));
        let egresses = self
            .list("Egress")
            .into_iter()
            .map(|it| (self.read_egress_ip(&it), it));
        let second_ips = self
            .list("Pod")
            .into_iter()
            .map(|pod| (text(&pod, "/status/podIPs/1/ip").parse().ok(), pod));
        pods.chain(egresses)
            .chain(second_ips)
            .filter_map(|(ip, object)| {
                let (owner, ordinal, _) = list_slots(&object).pop()?;
                Some(((owner, ordinal, Family::of(ip?)), ip?))
            })
            .collect()
    }

    /// An Egress may request an IP that it does not get.
    fn read_egress_ip(&self, egress: &Value) -> Option<IpAddr> {
        let name = text(egress, "/metadata/name");
        let granted = self
            .ledger
            .read(|ledger| ledger.tables().egresses().get(name)?.items[0].granted());
        granted.filter(|ip| ip.to_string() == text(egress, "/spec/egressIP"))
    }

    pub fn forget_warnings(&mut self) {
        self.forgotten = self.api.made().borrow().len();
    }

    /// The reason and the note of each Warning about an owner's objects.
    pub fn list_warnings(&self, owner: &str) -> Vec<(String, String)> {
        let made = self.api.made().borrow().clone();
        let warnings = made[self.forgotten..]
            .iter()
            .map(|it| &it.body)
            .filter(|event| {
                event["type"] == "Warning"
                    && text(event, "/regarding/name").split(['-', '.']).next() == Some(owner)
            });
        warnings
            .map(|event| {
                (
                    text(event, "/reason").to_owned(),
                    text(event, "/note").to_owned(),
                )
            })
            .collect()
    }

    /// Lets everything run for this many seconds of paused time. The kubelet may be ahead of the
    /// bridge.
    pub async fn run_for(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.create_stateful_set_pods();
            self.create_launcher_pods();
            self.start_pods().await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn create_stateful_set_pods(&mut self) {
        for set in self.list("StatefulSet") {
            for (name, ordinal, _) in list_slots(&set) {
                let mut metadata = set["spec"]["template"]["metadata"].clone();
                let pod_name = format!("{name}-{ordinal}");
                metadata["namespace"] = set["metadata"]["namespace"].clone();
                metadata["labels"]["apps.kubernetes.io/pod-index"] = ordinal.to_string().into();
                metadata["labels"]["statefulset.kubernetes.io/pod-name"] = json!(pod_name);
                metadata["name"] = pod_name.into();
                metadata["ownerReferences"] =
                    controller_reference("apps/v1", "StatefulSet", &name, &set);

                let pod = manifests::pod(&metadata);
                self.create(pod.clone());
                if self.api.get(&path(&pod))["metadata"]["ownerReferences"].is_null() {
                    self.api.put(&path(&pod), |orphan| {
                        orphan["metadata"]["ownerReferences"] = metadata["ownerReferences"].take();
                    });
                }
            }
        }
    }

    fn create_launcher_pods(&mut self) {
        for claim in self.list("IPAMClaim") {
            let vm = text(&claim, "/metadata/labels/owner");
            let name = &claim["metadata"]["name"];
            let networks = json!([{"name": "lan", "namespace": "db", "interface": "net1", "ipam-claim-reference": name}]);
            self.create(manifests::pod(&json!({
                "name": format!("{vm}-launcher"), "namespace": claim["metadata"]["namespace"], "labels": {"owner": vm},
                "annotations": {NETWORKS: networks.to_string()},
                "ownerReferences": controller_reference("kubevirt.io/v1", "VirtualMachineInstance", vm, &claim),
            })));
        }
    }

    async fn start_pods(&mut self) {
        let agent = PutAgent {
            node: "n".into(),
            machine: "machine".into(),
            boot: self.boot.clone(),
        };
        if self.list("Node").is_empty() || !self.propose(Action::PutAgent(agent)).await {
            return;
        }
        if self.ledger.read(|it| it.awaits_agents_since().is_some()) {
            self.propose(Action::Adopt(Adopt::AgentsReported)).await;
        }

        let has_network = !self.list("NetworkAttachmentDefinition").is_empty();
        for pod in self
            .list("Pod")
            .into_iter()
            .filter(|pod| pod["status"]["podIP"].is_null())
        {
            if pod["spec"]["nodeName"].is_null() {
                self.api
                    .put(&path(&pod), |pod| pod["spec"]["nodeName"] = "n".into());
            }
            let is_secondary = pod["metadata"]["annotations"][NETWORKS].is_string();
            if is_secondary && !has_network {
                continue;
            }

            let Some(ips) = self.attach(&pod, is_secondary).await else {
                continue;
            };
            let ip = ips[0];
            self.api.put(&path(&pod), |pod| {
                let primary = if is_secondary {
                    format!("192.168.0.{}", self.paths.len())
                } else {
                    ip.to_string()
                };
                pod["status"] =
                    json!({"phase": "Running", "podIP": primary, "podIPs": [{"ip": primary}]});
                if let [four, six] = ips[..] {
                    pod["status"]["podIPs"] = json!([{"ip": four}, {"ip": six}]);
                }
                if is_secondary {
                    let status = json!([{"name": "db/lan", "interface": "net1", "ips": [ip]}]);
                    pod["metadata"]["annotations"][NETWORK_STATUS] = status.to_string().into();
                }
            });
        }
    }

    /// One attempt at a CNI ADD, in the steps of the leader's `Agent` service.
    async fn attach(&self, pod: &Value, is_secondary: bool) -> Option<Vec<IpAddr>> {
        let [namespace, name, uid] = ["namespace", "name", "uid"]
            .map(|key| Name::from(text(pod, &format!("/metadata/{key}"))));
        let pod = PodRef {
            namespace,
            name,
            uid,
            container_id: None,
            interface: None,
        };
        let resolved = self.pods.resolve_pod(&"n".into(), &pod).await.ok()?;
        resolved
            .check_network(&if is_secondary { "net1" } else { "eth0" }.into())
            .ok()?;
        let preferences = self.ledger.read(|ledger| resolved.list_preferences(ledger));
        if !preferences.is_empty() {
            self.propose(Action::SetAside(SetAsideReason::Record, preferences))
                .await;
        }

        let request = resolved.request;
        if !self.ledger.read(|ledger| {
            request
                .reservations
                .iter()
                .all(|id| ledger.is_bound_in(id, &pod.uid))
        }) {
            return None;
        }
        let (interface, network, pools) = if is_secondary {
            ("net1", "lan", vec!["lan".into()])
        } else {
            ("eth0", "pods", request.pools)
        };
        let id = AttachmentId {
            node: "n".into(),
            container: pod.uid.clone(),
            interface: interface.into(),
        };
        let attach = Attach {
            id: id.clone(),
            boot: self.boot.clone(),
            pod,
            network: network.into(),
            sandbox: "".into(),
            pools,
            addresses: request.addresses,
            namespace_labels: request.namespace_labels,
        };

        let identity = resolved.identity;
        let action = match (request.claims.into_iter().next(), identity) {
            (Some(reference), _) => {
                let uid = self
                    .pods
                    .resolve_claim(&attach.pod.namespace, &reference.claim, &attach.network)
                    .ok()?;
                Action::AttachClaim(AttachClaim {
                    attach,
                    claim: reference.claim,
                    uid,
                    migration_peer: None,
                })
            }
            (None, Some(identity)) => Action::AttachRetained(AttachRetained::new(attach, identity)),
            (None, None) => Action::Attach(attach),
        };
        self.propose(action).await;
        self.ledger.read(|ledger| {
            Some(
                ledger
                    .tables()
                    .attachments()
                    .get(&id)?
                    .addresses
                    .iter()
                    .map(|attached| attached.address)
                    .collect(),
            )
        })
    }

    async fn propose(&self, action: Action) -> bool {
        let command = Command {
            source: Source::Kubernetes,
            only_in_term: None,
            action,
        };
        self.ledger
            .propose(vec![command])
            .await
            .is_ok_and(|outcomes| outcomes[0].is_ok())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.bridge.iter().for_each(JoinHandle::abort);
    }
}
