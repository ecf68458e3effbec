//! Restores the replicas of a StatefulSet in their own volumes.
//!
//! 1. The StatefulSet is scaled to zero.
//! 2. A Pod with the first member's volume bootstraps the new Raft cluster. If that fails, no
//!    volume has changed.
//! 3. A Pod with each other volume sets its data aside.
//! 4. The StatefulSet is scaled up, and the empty replicas are added and promoted.
//!
//! No PVC is deleted, so this works with any storage. It may be repeated after an interruption at
//! any step.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_api::{Access, Client, v1};
use holdfast_k8s_client::cause;
use holdfast_server::kubeconfig::Kubeconfig;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, PodSpec, Volume,
};
use kube::api::{
    AttachParams, DeleteParams, LogParams, ObjectMeta, Patch, PatchParams, PostParams,
};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use crate::commands::names::Namespaced;
use crate::commands::output::{eprint_line, print_lines};
use crate::commands::port_forward;
use crate::failure::Failure;

/// The annotation that has the StatefulSet's size while a restore has scaled it to zero.
const REPLICAS_ANNOTATION: &str = "holdfast.dev/replicas-before-restore";
/// The annotation that names the first member during step 4, so that an interrupted restore resumes
/// there.
const FIRST_MEMBER_ANNOTATION: &str = "holdfast.dev/restored-replica";
/// The field manager that owns `spec.replicas` while a restore runs.
const FIELD_MANAGER: &str = "holdfast-restore";
/// The claim template of the data directory, as in `deploy/group/statefulset.yaml`.
const VOLUME: &str = "data";
/// The data directory. The kubelet expands this in a container's arguments.
const DATA_DIR: &str = "--data-dir=$(HOLDFAST_DATA_DIR)";
/// How long a Pod may take to start or stop, and a replica to join. It is the limit of the
/// replicas' startup probe. The transfer and the restore itself have no limit.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STOPPED_HINT: &str =
    "the replicas are still stopped: fix the error and run this command again";
/// The bytes of a snapshot that are buffered on their way to a Pod.
const STDIN_BUFFER_BYTES: usize = 64 << 10;

/// The StatefulSet to restore.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Restore all replicas of this StatefulSet in their existing volumes [without a value:
    /// holdfast/holdfast]
    #[arg(long, help_heading = "Kubernetes", value_name = "NAMESPACE/NAME", conflicts_with_all = ["data_dir", "address"])]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "holdfast/holdfast")]
    kubernetes: Option<Namespaced>,
    /// Restore even if the replicas have a quorum, for example after a fresh install
    #[arg(long, help_heading = "Kubernetes", conflicts_with = "data_dir")]
    force: bool,
    #[command(flatten)]
    kubeconfig: Kubeconfig,
}

/// The command that bootstraps the new Raft cluster in its first member's volume.
pub struct Plan<'a> {
    /// The first member's Pod. The default is the StatefulSet's first Pod.
    pub first_member: Option<String>,
    /// The arguments of `holdfast`, without the data directory and the address.
    pub args: Vec<String>,
    /// The file for its standard input.
    pub input: Option<&'a Path>,
}

impl Target {
    /// Refuses the flags that select a Kubernetes cluster if no StatefulSet is restored.
    pub fn check_flags(&self) -> Result<(), Failure> {
        if self.kubernetes.is_none() && self.kubeconfig.is_given() {
            return Err(Failure::Usage(
                "--kubeconfig and --context cannot be used with --data-dir".to_owned(),
            ));
        }
        Ok(())
    }

    /// Runs all steps. If the plan names no first member, the first Pod's name is passed as
    /// `--name`.
    pub async fn restore(&self, plan: Plan<'_>) -> Result<(), Failure> {
        let name = self
            .kubernetes
            .as_ref()
            .expect("clap requires it without --data-dir");
        let replicas = Replicas::read(self.kubeconfig.retrying_client().await?, name).await?;
        let names = replicas.pod_names();
        let Plan {
            first_member,
            mut args,
            input,
        } = plan;
        let first_member = first_member.unwrap_or_else(|| {
            args.push(format!("--name={}", names[0]));
            names[0].clone()
        });
        if !names.contains(&first_member) {
            return Err(Failure::Usage(format!(
                "survivor: {first_member} is not one of {}",
                names.join(", ")
            )));
        }
        if let Some(first_member) = replicas
            .set
            .annotations()
            .get(FIRST_MEMBER_ANNOTATION)
            .filter(|_| !self.force)
        {
            eprint_line(format_args!(
                "resuming an interrupted restore: {first_member} keeps the data that it was given then"
            ));
            return replicas
                .add_other_members(first_member, &replicas.client_for(first_member).await?)
                .await;
        }
        if !self.force
            && replicas
                .set
                .status
                .as_ref()
                .is_some_and(|status| status.ready_replicas > Some(0))
        {
            return Err(Failure::Refused(format!(
                "StatefulSet {} has ready replicas, so it has a quorum, and a restore would discard its newer data: \
                 use `holdfast member replace` for a lost replica, or add --force",
                name.name
            )));
        }
        replicas.check_claims().await?;
        let client = replicas.client_for(&first_member).await?;
        args.push(format!("--address={}", replicas.address(&first_member)));

        let found = async {
            replicas.stop().await?;
            replicas.run_restore_pod(&first_member, args, input).await
        };
        let start = format!(
            "kubectl -n {} scale statefulset/{} --replicas={}",
            name.namespace,
            name.name,
            names.len()
        );
        found.await.map_err(|why| {
            Failure::Replica(format!(
                "{why}\n{STOPPED_HINT}. To abort, if {first_member} was never restored: `{start}`"
            ))
        })?;
        let empty_others = async {
            for other in names.iter().filter(|name| **name != first_member) {
                replicas
                    .run_restore_pod(other, vec!["snapshot".into(), "set-aside".into()], None)
                    .await?;
            }
            replicas
                .scale(
                    replicas.size,
                    json!({REPLICAS_ANNOTATION: null, FIRST_MEMBER_ANNOTATION: first_member}),
                )
                .await
        };
        empty_others
            .await
            .map_err(|why| Failure::Replica(format!("{why}\n{STOPPED_HINT}")))?;
        replicas.add_other_members(&first_member, &client).await
    }
}

/// The StatefulSet, as it was before the restore.
struct Replicas {
    client: kube::Client,
    namespace: String,
    set: StatefulSet,
    size: i32,
    /// The replicas' container, and their port.
    container: (Container, i32),
}

impl Replicas {
    async fn read(
        client: kube::Client,
        Namespaced { namespace, name }: &Namespaced,
    ) -> Result<Replicas, Failure> {
        let what = format!("StatefulSet {name} in the Namespace {namespace}");
        let set: StatefulSet = Api::namespaced(client.clone(), namespace)
            .get(name)
            .await
            .map_err(api_error(&what))?;

        let noted = || {
            set.annotations()
                .get(REPLICAS_ANNOTATION)?
                .parse::<i32>()
                .ok()
        };
        let size = set
            .spec
            .replicas
            .filter(|size| *size > 0)
            .or_else(noted)
            .filter(|size| *size > 0);
        let size = size.ok_or_else(|| {
            Failure::Refused(format!("{what} has 0 replicas: scale it back up first"))
        })?;

        let container = set
            .spec
            .template
            .spec
            .iter()
            .flat_map(|pod| &pod.containers)
            .find_map(|container| {
                let port = container
                    .ports
                    .iter()
                    .flatten()
                    .find(|port| port.name.as_deref() == Some("grpc"))?;
                Some((container.clone(), port.container_port))
            });
        let container =
            container.ok_or_else(|| Failure::Refused(format!("{what} has no port named grpc")))?;

        Ok(Replicas {
            client,
            namespace: namespace.clone(),
            set,
            size,
            container,
        })
    }

    fn pod_names(&self) -> Vec<String> {
        let first = self
            .set
            .spec
            .ordinals
            .as_ref()
            .and_then(|ordinals| ordinals.start)
            .unwrap_or(0);
        (first..first + self.size)
            .map(|ordinal| format!("{}-{ordinal}", self.set.name_any()))
            .collect()
    }

    fn address(&self, replica: &str) -> String {
        let service = self.set.spec.service_name.as_deref().unwrap_or_default();
        format!(
            "{replica}.{service}.{}.svc:{}",
            self.namespace, self.container.1
        )
    }

    fn sets(&self) -> Api<StatefulSet> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// A client of one replica, which connects at its first call.
    async fn client_for(&self, replica: &str) -> Result<Client, Failure> {
        let credentials = port_forward::fetch_client_certificate(
            &self.client,
            &self.namespace,
            Some("holdfast-admin"),
        )
        .await?;
        let access = Access {
            credentials: Some(Arc::new(credentials)),
            connect: port_forward::connector(self.client.clone(), self.namespace.clone()),
            connect_timeout: Some(port_forward::CONNECT_TIMEOUT),
            ..Access::default()
        };
        Ok(Client::with_access([self.address(replica)], &access)?
            .with_timeout(Duration::from_secs(30)))
    }

    /// The Pods of a restore have no anti-affinity to each other, so they must not decide where a
    /// volume is.
    async fn check_claims(&self) -> Result<(), Failure> {
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &self.namespace);
        for name in self
            .pod_names()
            .iter()
            .map(|replica| format!("{VOLUME}-{replica}"))
        {
            let what = format!("PersistentVolumeClaim {name}");
            let claim = claims.get_opt(&name).await.map_err(api_error(&what))?;
            let phase = claim
                .and_then(|claim| claim.status?.phase)
                .unwrap_or_else(|| "missing".to_owned());
            if phase != "Bound" {
                return Err(Failure::Refused(format!(
                    "{what} is {phase}: each replica needs a Bound PVC, even if empty"
                )));
            }
        }
        Ok(())
    }

    /// Adds the other replicas to the new Raft cluster, and promotes them to voters.
    async fn add_other_members(&self, first_member: &str, client: &Client) -> Result<(), Failure> {
        let names = self.pod_names();
        for other in names.iter().filter(|name| *name != first_member) {
            eprint_line(format_args!("adding {other}"));
            let promote = async || {
                client
                    .member_promote(v1::MemberPromoteRequest {
                        name: other.clone(),
                    })
                    .await
            };
            let joined = async || {
                let members = client.member_list(v1::MemberListRequest {}).await?.items;
                match members.iter().find(|member| member.name == *other) {
                    Some(member) if member.voter => return Ok(()),
                    Some(_) => {}
                    None => {
                        let address = self.address(other);
                        client
                            .member_add(v1::MemberAddRequest {
                                name: other.clone(),
                                address,
                            })
                            .await?;
                    }
                }
                promote().await.map(drop)
            };
            retry(&format!("adding {other}"), joined).await?;
        }
        let read = async || client.member_list(v1::MemberListRequest {}).await.map(drop);
        retry("holdfast member list", read).await?;

        let what = format!("StatefulSet {}", self.set.name_any());
        retry(&what, async || {
            self.finish().await.map_err(|error| cause(&error))
        })
        .await?;
        print_lines(format_args!(
            "restored: the members are {}",
            names.join(", ")
        ))
    }

    async fn scale(&self, to: i32, annotations: Value) -> Result<(), Failure> {
        let patch = Patch::Merge(
            json!({"metadata": {"annotations": annotations}, "spec": {"replicas": to}}),
        );
        let params = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };

        let name = self.set.name_any();
        self.sets()
            .patch(&name, &params, &patch)
            .await
            .map_err(api_error(&format!("StatefulSet {name}")))?;
        Ok(())
    }

    /// Marks the restore as complete, and leaves `spec.replicas` without an owner. Otherwise a
    /// server-side apply that changes the field, such as Helm 4's, would fail with a conflict.
    ///
    /// Applying the StatefulSet without the field would give it up too, but reset it to 1.
    async fn finish(&self) -> Result<(), kube::Error> {
        let name = self.set.name_any();
        let mut set = self.sets().get(&name).await?;
        set.managed_fields_mut()
            .retain(|entry| entry.manager.as_deref() != Some(FIELD_MANAGER));

        // The list is replaced as a whole, so nobody may have written in between.
        let patch = Patch::Merge(json!({"metadata": {
            "resourceVersion": set.resource_version(),
            "managedFields": set.managed_fields(),
            "annotations": {FIRST_MEMBER_ANNOTATION: null},
        }}));
        self.sets()
            .patch(&name, &PatchParams::default(), &patch)
            .await?;
        Ok(())
    }

    /// Stops the replicas, and the Pods of an interrupted restore.
    async fn stop(&self) -> Result<(), Failure> {
        eprint_line(
            "stopping the replicas. If a Node is off, delete its Pod with `kubectl delete pod --force`",
        );
        self.scale(
            0,
            json!({REPLICAS_ANNOTATION: self.size.to_string(), FIRST_MEMBER_ANNOTATION: null}),
        )
        .await?;
        for replica in self.pod_names() {
            self.delete_pod(&format!("{replica}-restore")).await?;
            self.await_pod_deletion(&replica).await?;
        }
        Ok(())
    }

    async fn delete_pod(&self, pod: &str) -> Result<(), Failure> {
        match self.pods().delete(pod, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            Err(error) => Err(api_error(&format!("Pod {pod}"))(error)),
            Ok(_) => self.await_pod_deletion(pod).await,
        }
    }

    async fn await_pod_deletion(&self, pod: &str) -> Result<(), Failure> {
        let is_gone = async || match self.pods().get_opt(pod).await.map_err(PodWaitError::Api)? {
            Some(_) => Err(PodWaitError::Running),
            None => Ok(()),
        };
        retry(&format!("Pod {pod}"), is_gone).await
    }

    /// The phase of a Pod, once it has started.
    async fn await_pod_start(&self, pod: &str) -> Result<String, Failure> {
        let started = async || {
            let read = self.pods().get(pod).await.map_err(PodWaitError::Api)?;
            let phase = read
                .status
                .and_then(|status| status.phase)
                .filter(|phase| phase != "Pending");
            phase.ok_or_else(|| PodWaitError::Pending {
                namespace: self.namespace.clone(),
                pod: pod.to_owned(),
            })
        };
        retry(&format!("Pod {pod}"), started).await
    }

    /// Runs `holdfast` with a replica's volume, and prints its log.
    async fn run_restore_pod(
        &self,
        replica: &str,
        args: Vec<String>,
        input: Option<&Path>,
    ) -> Result<(), Failure> {
        let pod = self.build_restore_pod(replica, args, input.is_some());
        let name = pod.name_any();
        let pods = self.pods();
        let what = format!("Pod {name}");

        eprint_line(format_args!("running {what}"));
        pods.create(&PostParams::default(), &pod)
            .await
            .map_err(api_error(&what))?;
        let mut phase = self.await_pod_start(&name).await?;

        // The connection has to stay open until the Pod has read everything.
        let mut attached = None;
        if let Some(file) = input.filter(|_| phase == "Running") {
            let streams = AttachParams::default()
                .stdin(true)
                .stderr(false)
                .max_stdin_buf_size(STDIN_BUFFER_BYTES);
            let streams = streams.container(&self.container.0.name);
            let process = attached.insert(
                pods.attach(&name, &streams)
                    .await
                    .map_err(api_error(&what))?,
            );
            let mut stdin = process.stdin().expect("it was asked for");
            let mut file = tokio::fs::File::open(file).await?;
            let send = async {
                tokio::io::copy(&mut file, &mut stdin).await?;
                stdin.shutdown().await
            };
            // A write blocks for ever once the connection has ended. The Pod then fails on a
            // truncated snapshot.
            tokio::select! {
                result = send => result.map_err(|error| Failure::Replica(format!("{what}: sending the file: {error}")))?,
                _ = process.take_status().expect("it is taken once") => {}
            }
        }

        while phase == "Running" {
            tokio::time::sleep(POLL_INTERVAL).await;
            phase = self.await_pod_start(&name).await?;
        }
        drop(attached);

        let params = LogParams {
            container: Some(self.container.0.name.clone()),
            ..LogParams::default()
        };
        let log = pods
            .logs(&name, &params)
            .await
            .unwrap_or_else(|error| format!("no log: {}", cause(&error)));
        log.lines()
            .for_each(|line| eprint_line(format_args!("  {line}")));

        self.delete_pod(&name).await?;
        if phase == "Succeeded" {
            Ok(())
        } else {
            Err(Failure::Replica(format!("{what}: {phase}")))
        }
    }

    /// A Pod with a replica's image, user, environment and volume. It has no labels, so no Service
    /// selects it.
    fn build_restore_pod(&self, replica: &str, mut args: Vec<String>, has_input: bool) -> Pod {
        args.push(DATA_DIR.to_owned());
        let container = Container {
            args: Some(args),
            stdin: Some(has_input),
            stdin_once: Some(has_input),
            ports: None,
            startup_probe: None,
            liveness_probe: None,
            readiness_probe: None,
            ..self.container.0.clone()
        };

        let template = &self.set.spec.template;
        let mut spec = PodSpec {
            containers: vec![container],
            restart_policy: Some("Never".to_owned()),
            // As the first process of its container, the command ignores SIGTERM.
            termination_grace_period_seconds: Some(1),
            ..template.spec.clone().unwrap_or_default()
        };

        let claim = PersistentVolumeClaimVolumeSource {
            claim_name: format!("{VOLUME}-{replica}"),
            read_only: None,
        };
        let volume = Volume {
            name: VOLUME.to_owned(),
            persistent_volume_claim: Some(claim),
            ..Volume::default()
        };
        spec.volumes.get_or_insert_default().push(volume);

        let annotations = template
            .metadata
            .as_ref()
            .and_then(|metadata| metadata.annotations.clone());
        let metadata = ObjectMeta {
            name: Some(format!("{replica}-restore")),
            annotations,
            ..ObjectMeta::default()
        };
        Pod {
            metadata,
            spec: Some(spec),
            status: None,
        }
    }
}

fn api_error(what: &str) -> impl Fn(kube::Error) -> Failure {
    move |error| Failure::Refused(format!("{what}: {}", cause(&error)))
}

/// Why a Pod is not yet in the awaited state.
#[derive(Debug, thiserror::Error)]
enum PodWaitError {
    #[error("{}", cause(.0))]
    Api(#[source] kube::Error),
    #[error("it has not stopped")]
    Running,
    #[error("it is Pending: see `kubectl -n {namespace} describe pod {pod}`")]
    Pending { namespace: String, pod: String },
}

/// Repeats an attempt until it succeeds, or fails with its last error after [`STEP_TIMEOUT`].
async fn retry<T, E: Display>(
    what: &str,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match attempt().await {
            Ok(done) => return Ok(done),
            Err(why) if Instant::now() > deadline => {
                return Err(Failure::Replica(format!("{what}: {why}")));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}
