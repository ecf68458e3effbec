//! A workload with its revisions and its Pods, and their manifests.

use holdfast_k8s_translate::annotations::{IDENTITY, WHEN_DELETED};
use serde_json::{Value, json};

use super::node::{name_node, to_timestamp};
use super::pod::Pod;
use super::template::Template;

/// A history has at most one workload of each name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum App {
    /// A StatefulSet.
    Db,
    /// A StatefulSet with `podManagementPolicy: Parallel` and `when-deleted`.
    Kafka,
    /// A Deployment.
    Web,
    /// A Deployment with an identity.
    Ldap,
    /// A DaemonSet.
    Dns,
    /// A DaemonSet with `when-deleted`.
    Sip,
    /// A Pod without an owner and with `when-deleted`, which returns under its name.
    Bare,
}

impl App {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub fn is_stateful_set(self) -> bool {
        matches!(self, App::Db | App::Kafka)
    }

    pub fn is_daemon_set(self) -> bool {
        matches!(self, App::Dns | App::Sip)
    }

    /// Whether a Pod is promised the IP of its predecessor.
    pub fn keeps_ips(self) -> bool {
        !matches!(self, App::Web | App::Dns)
    }
}

/// A kind that lacks a strategy takes it for `Rolling`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// One Pod at a time, with `maxSurge: 0`.
    Rolling,
    /// `maxSurge: 1` and `maxUnavailable: 0`.
    Surge,
    Recreate,
    Partition(usize),
    OnDelete,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Workload {
    pub app: App,
    pub replicas: usize,
    pub strategy: Strategy,
    /// Equal templates have one revision, as they have one hash.
    pub revisions: Vec<Template>,
    pub update_revision: usize,
    /// What `kubectl rollout undo` returns to.
    pub previous_revision: usize,
    /// A StatefulSet's last revision that was rolled out.
    pub current_revision: usize,
    /// The size of a Deployment's replica set of each revision.
    pub sizes: Vec<usize>,
    pub pods: Vec<Pod>,
    created: u32,
}

impl Workload {
    pub fn new(app: App, template: Template) -> Workload {
        Workload {
            app,
            replicas: if app.is_stateful_set() { 2 } else { 1 },
            strategy: Strategy::Rolling,
            revisions: vec![template],
            update_revision: 0,
            previous_revision: 0,
            current_revision: 0,
            sizes: vec![0],
            pods: Vec::new(),
            created: 0,
        }
    }

    pub fn template(&self) -> &Template {
        &self.revisions[self.update_revision]
    }

    pub fn partition(&self) -> usize {
        match self.strategy {
            Strategy::Partition(ordinal) => ordinal,
            _ => 0,
        }
    }

    pub fn edit_template(&mut self, change: impl FnOnce(&mut Template)) {
        let mut template = self.template().clone();
        change(&mut template);
        if template == *self.template() {
            return;
        }

        let known = self.revisions.iter().position(|other| *other == template);
        self.previous_revision = self.update_revision;
        self.update_revision = known.unwrap_or(self.revisions.len());
        if known.is_none() {
            self.revisions.push(template);
            self.sizes.push(0);
        }
    }

    pub fn undo(&mut self) {
        std::mem::swap(&mut self.update_revision, &mut self.previous_revision);
    }

    pub fn count_pods(&self, is_match: impl Fn(&Pod) -> bool) -> usize {
        self.pods.iter().filter(|pod| is_match(pod)).count()
    }

    pub fn count_active_pods(&self, revision: usize) -> usize {
        self.count_pods(|pod| pod.revision == revision && !pod.is_terminating())
    }

    pub fn create_pod(&mut self, slot: usize, revision: usize) {
        self.created += 1;
        // Neither names nor UIDs sort by age.
        let unique = format!("{}-x{:03}", self.app.name(), self.created * 617 % 1_000);
        let name = match self.app {
            App::Db | App::Kafka => format!("{}-{slot}", self.app.name()),
            App::Bare => self.app.name(),
            _ => unique.clone(),
        };

        let mut template = self.revisions[revision].clone();
        if self.app.is_daemon_set() {
            template.node = Some(slot);
        }
        self.pods.push(Pod {
            name,
            uid: format!("uid-{unique}"),
            slot,
            revision,
            template,
            ..Pod::default()
        });
        self.pods.sort_by_key(|pod| pod.slot);
    }

    fn name_revision(&self, revision: usize) -> String {
        format!("{}-r{revision}", self.app.name())
    }

    fn build_template(&self, revision: usize) -> Value {
        let mut template = self.revisions[revision].build_manifest();
        let metadata = &mut template["metadata"];
        metadata["labels"] = json!({"app": self.app.name()});
        if self.app.keeps_ips() && self.app != App::Db {
            metadata["annotations"][WHEN_DELETED] = "24h".into();
        }
        if self.app == App::Ldap {
            metadata["annotations"][IDENTITY] = "ldap".into();
        }
        template
    }

    /// The bridge watches no other kind of workload.
    pub fn build_stateful_set(&self) -> Value {
        let name = self.app.name();
        let strategy = match self.strategy {
            Strategy::OnDelete => json!({"type": "OnDelete"}),
            _ => json!({"type": "RollingUpdate", "rollingUpdate": {"partition": self.partition()}}),
        };
        json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}")},
            "spec": {
                "replicas": self.replicas, "updateStrategy": strategy,
                "selector": {"matchLabels": {"app": name}},
                "template": self.build_template(self.update_revision),
            },
            "status": {"replicas": 0},
        })
    }

    pub fn build_stateful_set_status(&self, generation: &Value) -> Value {
        json!({
            "observedGeneration": generation,
            "replicas": self.pods.len(),
            "readyReplicas": self.count_pods(|pod| pod.is_ready),
            "currentRevision": self.name_revision(self.current_revision),
            "currentReplicas": self.count_active_pods(self.current_revision),
            "updateRevision": self.name_revision(self.update_revision),
            "updatedReplicas": self.count_active_pods(self.update_revision),
        })
    }

    /// A Pod as its controller creates it.
    pub fn build_pod(&self, pod: &Pod, now: u32) -> Value {
        let mut object = self.build_template(pod.revision);
        object["apiVersion"] = "v1".into();
        object["kind"] = "Pod".into();
        object["status"] = json!({"phase": "Pending"});

        let metadata = &mut object["metadata"];
        metadata["name"] = json!(pod.name);
        metadata["namespace"] = "shop".into();
        metadata["uid"] = json!(pod.uid);
        metadata["creationTimestamp"] = to_timestamp(now).to_string().into();

        let revision = self.name_revision(pod.revision);
        let (kind, owner) = match self.app {
            App::Bare => return object,
            App::Web | App::Ldap => ("ReplicaSet", revision),
            App::Db | App::Kafka => {
                let labels = &mut metadata["labels"];
                labels["controller-revision-hash"] = revision.into();
                labels["apps.kubernetes.io/pod-index"] = pod.slot.to_string().into();
                labels["statefulset.kubernetes.io/pod-name"] = json!(pod.name);
                ("StatefulSet", self.app.name())
            }
            App::Dns | App::Sip => {
                let field = json!({"key": "metadata.name", "operator": "In", "values": [name_node(pod.slot)]});
                let terms = json!({"nodeSelectorTerms": [{"matchFields": [field]}]});
                object["spec"]["affinity"]["nodeAffinity"] =
                    json!({"requiredDuringSchedulingIgnoredDuringExecution": terms});
                ("DaemonSet", self.app.name())
            }
        };
        object["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": kind, "name": owner,
            "uid": format!("uid-{owner}"), "controller": true,
        }]);
        object
    }
}
