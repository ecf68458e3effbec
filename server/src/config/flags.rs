//! The options of `holdfast serve`, as flags, environment variables and keys of the configuration
//! file.

use std::path::PathBuf;

use bytesize::ByteSize;
use clap::{Args, ValueEnum};
use serde::Deserialize;

use crate::logging;

/// Flags, each also an environment variable and, by the same name, a key of the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[command(after_help = "\
Every option is also a key in the TOML file given by --config (data-dir = \"/var/lib/holdfast\").
Flags override environment variables, which override the file.

The first replica in --initial-members bootstraps the Raft cluster, and is safe to restart at any time.
A replica that starts with an empty data directory after bootstrap does not join by itself: add it
(holdfast member add NAME --address HOST:PORT) or replace its old member (holdfast member replace NAME),
which a leader with --self-repair does by itself.")]
pub struct Flags {
    /// Read options from this TOML file
    #[arg(long, env = "HOLDFAST_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub(super) config: Option<PathBuf>,
    /// Name of this replica, unique in the Raft cluster. Required
    #[arg(long, env = "HOLDFAST_NAME")]
    pub(super) name: Option<String>,
    /// Data directory of this replica. Required
    #[arg(long, env = "HOLDFAST_DATA_DIR", value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Refuse to create data on overlayfs or tmpfs. Existing data there only causes a warning
    #[arg(long, env = "HOLDFAST_REQUIRE_PERSISTENT_STORAGE", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_name = "true|false")]
    pub(super) require_persistent_storage: Option<bool>,
    /// How long the cluster version stays after all replicas are upgraded, so that they can be
    /// rolled back. It does not apply to a new cluster, or while `rules-hold` is set. The chart and
    /// the manifests set 24h [default: 0s]
    #[arg(long, env = "HOLDFAST_ROLLBACK_WINDOW", value_name = "DURATION")]
    pub(super) rollback_window: Option<String>,
    /// As the leader, replace a member that has come back empty, and with --kubernetes the volume
    /// of a replica whose Node was deleted. At startup, move away the data of a removed member. The
    /// chart and the manifests set it
    #[arg(long, env = "HOLDFAST_SELF_REPAIR", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false")]
    pub(super) self_repair: Option<bool>,
    /// Address to listen on, for clients and other replicas. `[::]` includes IPv4 [default:
    /// 127.0.0.1:7601]
    #[arg(long, env = "HOLDFAST_LISTEN", value_name = "HOST:PORT")]
    pub(super) listen: Option<String>,
    /// Address at which other replicas reach this one. Required if --listen is a wildcard address
    /// [default: as --listen]
    #[arg(long, env = "HOLDFAST_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) advertise: Option<String>,
    /// Replicas that bootstrap the Raft cluster; the first one coordinates. A replica that is not
    /// listed waits for `holdfast member add`. Later, only a restored replica reads it, to notice
    /// others that were restored too
    #[arg(
        long,
        env = "HOLDFAST_INITIAL_MEMBERS",
        value_name = "NAME=HOST:PORT,..."
    )]
    pub(super) initial_members: Option<String>,
    /// Static IPs for the host names of replicas, used instead of DNS. TLS still verifies the host
    /// names
    #[arg(long, env = "HOLDFAST_RESOLVE", value_name = "NAME=IP,...")]
    pub(super) resolve: Option<String>,
    /// TLS certificate of this replica (PEM), for mTLS with replicas and clients. Without it,
    /// --listen must be a loopback address unless --plaintext is set
    #[arg(
        long,
        env = "HOLDFAST_CERT_FILE",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub(super) cert_file: Option<PathBuf>,
    /// Private key for --cert-file (PEM)
    #[arg(
        long,
        env = "HOLDFAST_KEY_FILE",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub(super) key_file: Option<PathBuf>,
    /// CA bundle that verifies the certificates of replicas and clients (PEM)
    #[arg(
        long,
        env = "HOLDFAST_TRUSTED_CA_FILE",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub(super) trusted_ca_file: Option<PathBuf>,
    /// Organization (O) that identifies a replica's certificate. Raft clusters that share a CA each
    /// need their own [default: holdfast:replicas]
    #[arg(
        long,
        env = "HOLDFAST_REPLICA_ORGANIZATION",
        value_name = "NAME",
        help_heading = "Security"
    )]
    pub(super) replica_organization: Option<String>,
    /// YAML file that binds users and groups to the roles viewer, operator, admin and node. It
    /// replaces the default bindings, and is reloaded when it changes [default: the organizations
    /// holdfast:viewers, and so on]
    #[arg(
        long,
        env = "HOLDFAST_ROLES_FILE",
        value_name = "FILE",
        help_heading = "Security"
    )]
    pub(super) roles_file: Option<PathBuf>,
    /// Allow a non-loopback --listen without TLS. Anyone who can reach the port then has full
    /// access
    #[arg(long, env = "HOLDFAST_PLAINTEXT", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", help_heading = "Security")]
    pub(super) plaintext: Option<bool>,
    /// Shared token. A replica bootstraps a Raft cluster only with replicas that have the same
    /// token
    #[arg(
        long,
        env = "HOLDFAST_CLUSTER_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    pub(super) cluster_token: Option<String>,
    /// How egress IPs are assigned to Nodes: sticky, spread or consistent-hash. Applies only at
    /// bootstrap; change it later with `holdfast settings set` [default: sticky]
    #[arg(long, env = "HOLDFAST_POLICY")]
    pub(super) policy: Option<String>,
    /// Which free IPs a pool allocates: lowest, or reuse-last, which keeps a freed IP from other
    /// owners for seven days if it can. Applies only at bootstrap; change it later with
    /// `holdfast settings set`. The chart and the manifests set reuse-last [default: lowest]
    #[arg(long, env = "HOLDFAST_ALLOCATION_ORDER", value_name = "ORDER")]
    pub(super) allocation_order: Option<String>,
    /// With --kubernetes, write each owner's IPs into its annotation holdfast.dev/recorded-ips, for
    /// backup tools. Existing records are read either way [default: true]
    #[arg(long, env = "HOLDFAST_WRITE_RECORDS", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false")]
    pub(super) write_records: Option<bool>,
    /// Maximum egress IPs on a Node without the annotation node.antrea.io/max-egress-ips. Applies
    /// only at bootstrap; change it later with `holdfast settings set` [default: 255]
    #[arg(long, env = "HOLDFAST_DEFAULT_CAPACITY", value_name = "0..255")]
    pub(super) default_capacity: Option<u32>,
    /// Log format. Logs go to standard error [default: text]
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_enum)]
    pub(super) log_format: Option<logging::Format>,
    /// Address that serves /metrics, /livez and /readyz over HTTP [default: off]
    #[arg(long, env = "HOLDFAST_METRICS_LISTEN", value_name = "HOST:PORT")]
    pub(super) metrics_listen: Option<String>,
    /// Collector to send traces to, by OTLP over gRPC without TLS [default: off]
    #[arg(long, env = "HOLDFAST_OTLP_ENDPOINT", value_name = "HOST:PORT")]
    pub(super) otlp_endpoint: Option<String>,
    /// Watch and reconcile Kubernetes objects. The other options of this section require it. A
    /// value stands for --mode
    #[arg(
        long,
        env = "HOLDFAST_KUBERNETES",
        value_enum,
        num_args = 0..=1,
        require_equals = true,
        value_name = "MODE",
        help_heading = "Kubernetes"
    )]
    #[allow(clippy::option_option, reason = "clap's type for an optional value")]
    pub(super) kubernetes: Option<Option<Mode>>,
    /// Whether Holdfast runs alone or alongside Antrea [default: standalone]
    #[arg(long, env = "HOLDFAST_MODE", value_enum, help_heading = "Kubernetes")]
    pub(super) mode: Option<Mode>,
    /// How long a Node may be not Ready before its egress IPs fail over, counted from the last
    /// transition of its Ready condition [default: 0s]
    #[arg(
        long,
        env = "HOLDFAST_NODE_GRACE",
        value_name = "DURATION",
        help_heading = "Kubernetes"
    )]
    pub(super) node_grace: Option<String>,
    /// How long a recovered Node must stay Ready before it can host egress IPs again [default: 0s]
    #[arg(
        long,
        env = "HOLDFAST_NODE_STABLE",
        value_name = "DURATION",
        help_heading = "Kubernetes"
    )]
    pub(super) node_stable: Option<String>,
    /// Rate limit for status writes to the Kubernetes API, in bytes per second over all objects,
    /// 64KiB to 1GiB. It protects etcd. Writes that a Pod or an Egress waits for count against it,
    /// but only --pace-tenants delays them [default: 512KiB]
    #[arg(
        long,
        env = "HOLDFAST_STATUS_RATE",
        value_name = "SIZE",
        help_heading = "Kubernetes"
    )]
    pub(super) status_rate: Option<ByteSize>,
    /// Rate-limit the status writes for new reservations: each Namespace gets half of
    /// --status-rate, and all together twice that rate, after a burst. Without it, StatefulSets
    /// created in a loop can fill etcd [default: true in mode standalone, false in mode antrea]
    #[arg(long, env = "HOLDFAST_PACE_TENANTS", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", help_heading = "Kubernetes")]
    pub(super) pace_tenants: Option<bool>,
    /// How often the leader rechecks that the cluster meets the requirements of the --kubernetes
    /// mode, and looks for Warning Events to repeat, 1s to 1m [default: 1m]
    #[arg(
        long,
        env = "HOLDFAST_RECHECK_PERIOD",
        value_name = "DURATION",
        help_heading = "Kubernetes"
    )]
    pub(super) recheck_period: Option<String>,
    /// Have the node agents host egress IPs and SNAT their traffic. Requires
    /// --kubernetes in mode standalone [default: off]
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_GATEWAY",
        value_enum,
        value_name = "SETTING",
        help_heading = "Egress gateway"
    )]
    pub(super) egress_gateway: Option<Gateway>,
    /// How long a Node may use its egress IPs after a heartbeat, 1s to 10m. A longer lease survives
    /// longer pauses, and delays failover by as much. Without witnesses, keep it above twice
    /// --election-max [default: 3s]
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_LEASE",
        value_name = "DURATION",
        help_heading = "Egress gateway"
    )]
    pub(super) egress_lease: Option<String>,
    /// Longest lease that an agent may request to keep its egress IPs across a restart, 0s to 10m.
    /// Below 60s, it also limits floating IPs [default: 60s]
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_RESTART_LEASE",
        value_name = "DURATION",
        help_heading = "Egress gateway"
    )]
    pub(super) egress_restart_lease: Option<String>,
    /// If this percentage of the agents, and at least two, become unreachable at once, their egress
    /// IPs are not reassigned, 1 to 100 [default: 50]
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_VANISH_SHARE",
        value_name = "PERCENT",
        help_heading = "Egress gateway"
    )]
    pub(super) egress_vanish_share: Option<usize>,
    /// Report Egresses and floating IPs as working even if the CNI's settings say that it bypasses
    /// the gateway. Use it only after checking a Pod's source IP [default: false]
    #[arg(long, env = "HOLDFAST_IGNORE_CNI_BYPASS", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", help_heading = "Egress gateway")]
    pub(super) ignore_cni_bypass: Option<bool>,
    /// Log level: error, warn, info, debug, trace, or per-module directives [default:
    /// info,openraft=off]
    #[arg(long, env = "HOLDFAST_LOG_LEVEL", value_name = "LEVEL")]
    pub(super) log_level: Option<String>,
    /// Maximum commands in one Raft log entry [default: 256]
    #[arg(
        long,
        env = "HOLDFAST_ENTRY_COMMANDS",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub(super) entry_commands: Option<usize>,
    /// Maximum size of one Raft log entry [default: 1MiB]
    #[arg(
        long,
        env = "HOLDFAST_ENTRY_BYTES",
        value_name = "SIZE",
        help_heading = "Limits"
    )]
    pub(super) entry_bytes: Option<ByteSize>,
    /// Maximum commands queued for the log. Further writes fail with `RESOURCE_EXHAUSTED` [default:
    /// 16384]
    #[arg(
        long,
        env = "HOLDFAST_WAITING_COMMANDS",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub(super) waiting_commands: Option<usize>,
    /// Maximum size of the commands queued for the log. Further writes fail with
    /// `RESOURCE_EXHAUSTED` [default: 16MiB]
    #[arg(
        long,
        env = "HOLDFAST_WAITING_BYTES",
        value_name = "SIZE",
        help_heading = "Limits"
    )]
    pub(super) waiting_bytes: Option<ByteSize>,
    /// Take a snapshot after this many log entries [default: 100000]
    #[arg(
        long,
        env = "HOLDFAST_SNAPSHOT_ENTRIES",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub(super) snapshot_entries: Option<u64>,
    /// Take a snapshot after this many bytes of log [default: 64MiB]
    #[arg(
        long,
        env = "HOLDFAST_SNAPSHOT_LOG_BYTES",
        value_name = "SIZE",
        help_heading = "Limits"
    )]
    pub(super) snapshot_log_bytes: Option<ByteSize>,
    /// Minimum log entries kept before a snapshot, so that a lagging replica can catch up from the
    /// log. The log is also kept back to the second newest snapshot [default: 1000]
    #[arg(
        long,
        env = "HOLDFAST_SNAPSHOT_KEEP_ENTRIES",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub(super) snapshot_keep_entries: Option<u64>,
    /// Free disk space that a quorum of replicas needs. Below it, only releases, deletions and Node
    /// reports are accepted; below a quarter of it, no writes are. Reads continue [default: 256MiB]
    #[arg(
        long,
        env = "HOLDFAST_DISK_WATERMARK",
        value_name = "SIZE",
        help_heading = "Limits"
    )]
    pub(super) disk_watermark: Option<ByteSize>,
    /// Raft heartbeat interval. Keep it above the round-trip time between replicas [default: 200ms]
    #[arg(
        long,
        env = "HOLDFAST_HEARTBEAT",
        value_name = "DURATION",
        help_heading = "Timing"
    )]
    pub(super) heartbeat: Option<String>,
    /// Minimum Raft election timeout, at least twice --heartbeat [default: 1s]
    #[arg(
        long,
        env = "HOLDFAST_ELECTION_MIN",
        value_name = "DURATION",
        help_heading = "Timing"
    )]
    pub(super) election_min: Option<String>,
    /// Maximum Raft election timeout. It must exceed --election-min by at least --heartbeat, and by
    /// at least 100ms [default: 1400ms]
    #[arg(
        long,
        env = "HOLDFAST_ELECTION_MAX",
        value_name = "DURATION",
        help_heading = "Timing"
    )]
    pub(super) election_max: Option<String>,
    /// How often each replica reads its ledger files back to detect disk corruption [default: 60m]
    #[arg(
        long,
        env = "HOLDFAST_FILE_CHECK",
        value_name = "DURATION",
        help_heading = "Timing"
    )]
    pub(super) file_check: Option<String>,
    /// How often each replica checks the ledger's invariants, and the leader compares the rows of
    /// all members [default: 60m]
    #[arg(
        long,
        env = "HOLDFAST_ROW_CHECK",
        value_name = "DURATION",
        help_heading = "Timing"
    )]
    pub(super) row_check: Option<String>,
    /// Continuous backup: the leader copies every snapshot to this directory or
    /// `s3://BUCKET/PREFIX`. S3 is configured by the `AWS_*` environment variables. Set it on every
    /// replica [default: off]
    #[arg(
        long,
        env = "HOLDFAST_ARCHIVE",
        value_name = "LOCATION",
        help_heading = "Archive"
    )]
    pub(super) archive: Option<String>,
    /// Also copy new log entries to the archive every second
    #[arg(long, env = "HOLDFAST_ARCHIVE_LOG", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "true|false", help_heading = "Archive")]
    pub(super) archive_log: Option<bool>,
    /// Take a snapshot when the newest one in the archive is this old [default: 60m]
    #[arg(
        long,
        env = "HOLDFAST_ARCHIVE_PERIOD",
        value_name = "DURATION",
        help_heading = "Archive"
    )]
    pub(super) archive_period: Option<String>,
    /// Number of snapshots to keep in the archive. The log is kept from the second newest on
    /// [default: 24]
    #[arg(
        long,
        env = "HOLDFAST_ARCHIVE_KEEP",
        value_name = "COUNT",
        help_heading = "Archive"
    )]
    pub(super) archive_keep: Option<usize>,
}

impl Flags {
    /// Fills the unset options from the configuration file.
    pub(super) fn merge_with_file(self, file: Flags) -> Flags {
        macro_rules! first {
            ($($field:ident)*) => { Flags { config: self.config, $($field: self.$field.or(file.$field)),* } };
        }
        first! {
            name data_dir listen advertise initial_members resolve cluster_token policy default_capacity
            cert_file key_file trusted_ca_file replica_organization roles_file plaintext
            log_format log_level metrics_listen kubernetes node_grace node_stable status_rate pace_tenants
            recheck_period egress_gateway egress_lease egress_restart_lease egress_vanish_share
            entry_commands entry_bytes waiting_commands waiting_bytes
            snapshot_entries snapshot_log_bytes snapshot_keep_entries disk_watermark
            row_check archive archive_log archive_period archive_keep
            heartbeat election_min election_max file_check otlp_endpoint require_persistent_storage rollback_window
            self_repair allocation_order write_records ignore_cni_bypass mode
        }
    }
}

/// Whether Holdfast or Antrea manages pools and Egresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Holdfast manages pools and Egresses
    Standalone,
    /// Antrea manages pools and Egresses; Holdfast adds StatefulSet reservations
    Antrea,
}

impl From<Mode> for holdfast_bridge::session::Mode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Standalone => holdfast_bridge::session::Mode::Standalone,
            Mode::Antrea => holdfast_bridge::session::Mode::Antrea,
        }
    }
}

/// Which Nodes host egress IPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Gateway {
    /// No agent hosts the egress IPs that are assigned to Nodes
    Off,
    /// Any Node whose agent has an active session can host egress IPs, even if it is not Ready
    On,
    /// A Node must also be Ready
    ReadyNodes,
}
