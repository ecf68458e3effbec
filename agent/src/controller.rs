//! The agent's gRPC client for the controller.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

use holdfast_api::pace::ipam_pause;
use holdfast_api::sandbox::{container_id, renamed};
use holdfast_api::{Access, Client, ClientError, v1};
use holdfast_cni::{Add, Address, AttachmentId, Pod, Record};
use parking_lot::Mutex;

use crate::files::with_path;
use crate::heartbeat_filter::HeartbeatFilter;

/// The timeout for one replica. A leader responds within 2 s, even if the request is pending.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout of a TLS handshake. With the connect timeout, it adds up to [`RESPONSE_TIMEOUT`].
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most attachments in one Detach call.
pub const DETACH_MAX: usize = 64;
/// How often the ledger's list is requested, even if its length matches the journal.
pub const LIST_INTERVAL: Duration = Duration::from_mins(1);
/// Longer than any heartbeat interval. In a large cluster, pings would cost the leader as much as
/// heartbeats.
const PING_AFTER: Duration = Duration::from_secs(11);

/// The endpoints and credentials of the controller's replicas.
#[derive(Clone, Debug)]
pub struct Replicas {
    /// All replicas as `host:port`, because only the leader responds.
    pub endpoints: Vec<String>,
    /// The certificates, whose files are read again with each heartbeat.
    pub access: Access,
    /// The file with the Node's token, which is read again too.
    pub token_file: Option<PathBuf>,
}

impl Replicas {
    pub(crate) fn read_token(&self) -> io::Result<Option<String>> {
        let read = |file: &PathBuf| {
            std::fs::read_to_string(file)
                .map(|text| text.trim().to_owned())
                .map_err(with_path(file))
        };
        self.token_file.as_ref().map(read).transpose()
    }

    pub(crate) fn build_client(
        &self,
        token: Option<String>,
        handshake: Duration,
    ) -> io::Result<Arc<Client>> {
        let ping_after = Some(PING_AFTER);
        let handshake_timeout = Some(handshake);
        let access = Access {
            token,
            ping_after,
            handshake_timeout,
            ..self.access.clone()
        };
        let client = Client::with_access(&self.endpoints, &access);
        let timeout = self.endpoints.iter().map(|_| RESPONSE_TIMEOUT).sum();
        Ok(Arc::new(
            client.map_err(io::Error::other)?.with_timeout(timeout),
        ))
    }
}

/// The error of a call to the controller.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControllerError {
    /// No replica gave a definite response.
    #[error("the Holdfast controller is unreachable: {0}")]
    Unreachable(String),
    /// The request is pending, and should be retried.
    #[error("{0}")]
    Pending(String),
    /// The controller rejected the request.
    #[error("{0}")]
    Refused(String),
}

impl From<ClientError> for ControllerError {
    fn from(error: ClientError) -> ControllerError {
        match error {
            ClientError::Refused { .. } | ClientError::Invalid { .. } => {
                ControllerError::Refused(error.to_string())
            }
            // An expired token or a full disk is no rejection of the attachment.
            _ => ControllerError::Unreachable(error.to_string()),
        }
    }
}

/// The controller client of one Node's agent.
pub struct Controller {
    pub replicas: Replicas,
    pub agent: v1::AgentId,
    /// The last token read, and the client that uses it.
    client: Mutex<(Option<String>, Arc<Client>)>,
    /// The ledger's names for the containers of attachments: see [`holdfast_api::sandbox`]. After a
    /// restart they come from the first heartbeat, which precedes every Detach.
    names: Mutex<BTreeMap<AttachmentId, String>>,
    /// `pause_ms` of the last answer to a heartbeat. It outlasts a failure, which may be due to
    /// overload.
    pause_ms: AtomicU32,
    /// `awaits_report` of the last answer to a heartbeat.
    is_report_awaited: AtomicBool,
    /// `has_reported` of the next heartbeat.
    has_reported: AtomicBool,
    pub heartbeat_filter: Mutex<HeartbeatFilter>,
}

/// The controller's allocation for a sandbox.
pub struct Attached {
    pub addresses: Vec<Address>,
    pub pod_uid: String,
    pub is_migration_target: bool,
}

impl Controller {
    pub fn new(replicas: Replicas, agent: v1::AgentId) -> io::Result<Controller> {
        let token = replicas.read_token()?;
        let client = Mutex::new((
            token.clone(),
            replicas.build_client(token, HANDSHAKE_TIMEOUT)?,
        ));
        Ok(Controller {
            replicas,
            agent,
            client,
            names: Mutex::default(),
            pause_ms: AtomicU32::new(0),
            is_report_awaited: AtomicBool::new(false),
            has_reported: AtomicBool::new(false),
            heartbeat_filter: Mutex::default(),
        })
    }

    /// Reloads the token and the certificates. After an error, the previous ones stay in use.
    pub fn reload_credentials(&self) -> io::Result<()> {
        let token = self.replicas.read_token()?;
        if self.client.lock().0 != token {
            let client = Client::clone(&self.client())
                .with_token(token.clone())
                .map_err(io::Error::other)?;
            *self.client.lock() = (token, Arc::new(client));
        }
        let credentials = self.replicas.access.credentials.as_ref();
        credentials.map_or(Ok(()), |credentials| {
            credentials.refresh().map(drop).map_err(io::Error::other)
        })
    }

    pub fn heartbeat_interval(&self) -> Duration {
        ipam_pause(self.pause_ms.load(Ordering::Relaxed))
    }

    /// Whether a heartbeat with this number of attachments and no problem would tell neither side
    /// anything new.
    pub fn is_heartbeat_redundant(&self, attachments: usize) -> bool {
        let pause = Duration::from_millis(self.pause_ms.load(Ordering::Relaxed).into());
        self.heartbeat_filter
            .lock()
            .is_redundant(attachments, pause, Instant::now())
    }

    /// Returns the Node's attachments in the ledger, unless their number equals `expected`.
    pub async fn heartbeat(
        &self,
        expected: Option<usize>,
        problems: &[String],
    ) -> Result<Option<Vec<Record>>, ControllerError> {
        let generation = self.heartbeat_filter.lock().invalidate();
        let request = v1::HeartbeatRequest {
            agent: Some(self.agent.clone()),
            recorded: expected.map(|count| count as u64),
            problems: problems.to_vec(),
            has_reported: self.has_reported.swap(false, Ordering::Relaxed),
        };
        let answer = self.client().heartbeat(request).await?;
        self.pause_ms.store(answer.pause_ms, Ordering::Relaxed);
        self.is_report_awaited
            .store(answer.awaits_report, Ordering::Relaxed);

        // The leader shows a problem until a heartbeat no longer has it.
        if answer.counts_session_heartbeats && problems.is_empty() {
            let attachments = if answer.listed {
                answer.attachments.len()
            } else {
                expected.unwrap_or_default()
            };
            self.heartbeat_filter
                .lock()
                .confirm(generation, attachments);
        }

        let note_name = |(name, record): (String, Record)| {
            self.names.lock().insert(record.add.id.clone(), name);
            record
        };
        Ok(answer.listed.then(|| {
            answer
                .attachments
                .into_iter()
                .filter_map(parse_record)
                .map(note_name)
                .collect()
        }))
    }

    /// Call it when the leader has heard of each sandbox that the last heartbeat's list lacked.
    pub fn finish_report(&self) {
        let is_awaited = self.is_report_awaited.load(Ordering::Relaxed);
        self.has_reported.store(is_awaited, Ordering::Relaxed);
    }

    /// `in_use`: the sandbox has the requested addresses already.
    pub async fn attach(&self, add: &Add, in_use: bool) -> Result<Attached, ControllerError> {
        // If the ledger has lost this agent's row, only a heartbeat restores it.
        self.heartbeat_filter.lock().invalidate();

        let mut answer = self
            .client()
            .attach(self.build_attach_request(add, in_use))
            .await?;
        if answer.detached {
            self.names
                .lock()
                .insert(add.id.clone(), renamed(add.id.container(), rand::random()));
            answer = self
                .client()
                .attach(self.build_attach_request(add, in_use))
                .await?;
        }
        if answer.addresses.is_empty() {
            return Err(ControllerError::Pending(answer.waits_for));
        }
        let addresses = parse_addresses(&answer.addresses)
            .ok_or_else(|| ControllerError::Unreachable(format!("invalid response: {answer:?}")))?;
        // Some container runtimes pass no UID.
        let pod_uid = if add.pod.uid.is_empty() {
            answer.pod_uid
        } else {
            add.pod.uid.clone()
        };
        Ok(Attached {
            addresses,
            pod_uid,
            is_migration_target: answer.is_migration_target,
        })
    }

    fn build_attach_request(&self, add: &Add, in_use: bool) -> v1::AttachRequest {
        let Add {
            id,
            pod,
            network,
            netns,
            pools,
            requested,
        } = add.clone();
        let Pod {
            namespace: pod_namespace,
            name: pod_name,
            uid: pod_uid,
        } = pod;
        let sandbox = Some(v1::Sandbox {
            id: Some(self.sandbox_id(&id)),
            network,
            pod_namespace,
            pod_name,
            pod_uid,
            netns,
        });
        let agent = Some(self.agent.clone());
        let asked = requested.iter().map(ToString::to_string).collect();
        v1::AttachRequest {
            agent,
            sandbox,
            pools,
            addresses: asked,
            in_use,
            can_rename: true,
        }
    }

    /// `conflicts`: the addresses of these attachments that another host has, each with its MAC
    /// address.
    pub async fn detach(
        &self,
        ids: &[AttachmentId],
        conflicts: Vec<(IpAddr, String)>,
    ) -> Result<(), ControllerError> {
        let conflicts = conflicts
            .into_iter()
            .map(|(address, mac)| (address.to_string(), mac))
            .collect();
        let request = v1::DetachRequest {
            agent: Some(self.agent.clone()),
            ids: ids.iter().map(|id| self.sandbox_id(id)).collect(),
            conflicts,
        };
        self.client().detach(request).await?;
        self.names.lock().retain(|id, _| !ids.contains(id));
        Ok(())
    }

    pub async fn leave(&self) -> Result<(), ControllerError> {
        self.client()
            .leave(v1::LeaveRequest {
                agent: Some(self.agent.clone()),
            })
            .await?;
        Ok(())
    }

    fn sandbox_id(&self, id: &AttachmentId) -> v1::SandboxId {
        let container = self
            .names
            .lock()
            .get(id)
            .map_or(id.container(), String::as_str)
            .to_owned();
        v1::SandboxId {
            container,
            interface: id.interface().to_owned(),
        }
    }

    pub fn client(&self) -> Arc<Client> {
        self.client.lock().1.clone()
    }
}

fn parse_addresses(messages: &[v1::InterfaceAddress]) -> Option<Vec<Address>> {
    let read = |attached: &v1::InterfaceAddress| {
        Some(Address {
            address: attached.address.parse().ok()?,
            gateway: attached.gateway.parse().ok()?,
        })
    };
    messages.iter().map(read).collect()
}

/// Returns the ledger's container name and the record. `None` for a malformed attachment.
fn parse_record(message: v1::heartbeat_response::Recorded) -> Option<(String, Record)> {
    let v1::Sandbox {
        id,
        network,
        pod_namespace: namespace,
        pod_name: name,
        pod_uid: uid,
        netns,
    } = message.sandbox?;
    let v1::SandboxId {
        container,
        interface,
    } = id?;
    let id = AttachmentId::new(container_id(&container), &interface).ok()?;
    let add = Add {
        id,
        pod: Pod {
            namespace,
            name,
            uid,
        },
        network,
        netns,
        pools: Vec::new(),
        requested: Vec::new(),
    };
    let addresses = parse_addresses(&message.addresses)?;
    Some((
        container,
        Record {
            add,
            addresses,
            boot: message.boot,
            began: SystemTime::now(),
            recorded: true,
            unseen_netns: None,
            is_migration_target: false,
        },
    ))
}
