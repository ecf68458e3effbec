//! The client and maintenance subcommands.

#[cfg(test)]
mod address_syntax;
mod apply;
mod apply_text;
mod arguments;
mod backup_file;
mod bug_report;
pub mod certs;
mod cluster;
mod crds;
mod egress;
mod explain;
mod export;
mod facts;
mod filters;
mod floating;
mod fold;
mod gateway;
mod grant;
mod history;
mod import;
mod init_volume;
mod input;
mod kubernetes;
mod list_view;
mod names;
mod node;
mod node_load;
mod operate;
mod output;
mod overview;
mod pod_egress;
mod pool;
mod pool_map;
mod port_forward;
mod preflight;
mod preflight_target;
mod proposal;
mod queries;
mod reservation;
mod responses;
mod restore;
mod set_aside;
mod settings;
mod snapshot;
mod source_port;
mod status;
mod table;
mod verdict;
mod watch;

use clap::{Args, Subcommand};
use holdfast_server::wire::words::list_ineligible_reasons;

pub use arguments::{
    ClientArguments, DEFAULT_ENDPOINTS, ENDPOINTS_VARIABLE, ReadOptions, merge_flag,
};
pub use egress::fetch as fetch_egresses;
pub use explain::format_explanation as explanation;
pub use export::fetch as fetch_export;
pub use facts::list_facts;
pub use floating::fetch as fetch_floating_ips;
pub use input::Input;
pub use list_view::build_table;
pub use names::parse_object_name;
pub use node::fetch as fetch_nodes;
pub use output::{
    Format, eprint_line, eprint_lines, exit_on_closed_stdout, print_lines, print_value, print_view,
};
pub use proposal::{Target, is_refused};
pub use queries::{fetch_explanations, fetch_pools};
pub use reservation::fetch as fetch_reservations;
pub use settings::POLICIES;
pub use watch::line as change;

use crate::failure::Failure;
use proposal::WithDryRun;

/// The usage of `explain`. Clap sees its two arguments as one.
pub const EXPLAIN_USAGE: &str = "explain [OPTIONS] [KIND] <NAME>";

/// A subcommand with the client flags.
#[derive(Args, Clone, Debug)]
pub struct Client<T: Args> {
    #[command(flatten)]
    verb: T,
    #[command(flatten)]
    arguments: ClientArguments,
}

/// A subcommand with the client flags and subcommands of its own.
#[derive(Args, Clone, Debug)]
pub struct Noun<T: Subcommand> {
    #[command(subcommand)]
    verb: T,
    #[command(flatten)]
    arguments: ClientArguments,
}

/// A subcommand without arguments of its own.
#[derive(Args, Clone, Debug)]
pub struct Nothing {}

/// The client and maintenance subcommands.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Apply manifests directly to the ledger
    ///
    /// Use this with a controller that does not watch the Kubernetes API: kubectl does not show
    /// these objects.
    ///
    /// The supported kinds are Namespace, Node, Pod, StatefulSet (apps/v1),
    /// NetworkAttachmentDefinition, IPAMClaim, and IPPool, ExternalIPPool and Egress
    /// (crd.antrea.io/v1beta1). Other kinds are skipped with a note. A file may have several
    /// documents and List objects. Objects are applied kind by kind, whatever the order of the
    /// files.
    ///
    /// Encodings, numbers and booleans are read as kubectl reads them, and a v1alpha2 IPPool is
    /// converted. The files of kustomize and Helm themselves are skipped: pipe the output of those
    /// tools into `apply -f -`.
    ///
    /// If any file is invalid, nothing is applied. Each error names the file, the document, the
    /// field, its value and what is allowed. Unknown fields are errors; all Kubernetes and Antrea
    /// fields are known, even unused ones.
    ///
    /// These only cause a warning: a misspelt, invalid or misplaced annotation; a CIDR with host
    /// bits set (its network is used); and two Egresses with the same static egress IP (both are
    /// applied).
    #[command(after_help = "\
Examples:
  holdfast apply -f pools.yaml -f apps/
  kubectl get egresses -o yaml | holdfast apply -f -
  holdfast apply -f cluster/ --set cluster --prune    also delete what was removed from cluster/")]
    Apply(Client<WithDryRun<apply::ApplyArgs>>),
    /// Print all IPPools, ExternalIPPools and Egresses as manifests
    ///
    /// The output is one v1 List, sorted by kind and name, in YAML unless -o json is given. It is
    /// built from the ledger alone, so with the Egress gateway the `IPAssigned` condition of an
    /// assigned Egress is Unknown.
    Export(Client<export::ExportArgs>),
    /// Show controller health, nearly full pools and pending allocations
    ///
    /// The first line is the verdict: `ok`, `degraded` or `no quorum`. Without a quorum, the command
    /// prints what the replicas last knew, and exits with 3. It waits up to 5s for an election.
    /// Warnings do not change the exit code.
    ///
    /// Every endpoint is queried. The table is followed by the members, the pools that are at least
    /// 90% used, pending allocations, egress IPs without a Node, floating IPs that do not work, and
    /// the earliest certificate expiry. Warnings report a missing leader, full disks, a diverged
    /// ledger and clock skew.
    ///
    /// For the leader's Kubernetes bridge it shows the phase, the write backlog, the last error and
    /// failed watches. It also lists objects that cannot be written, are refused or keep being
    /// changed by another writer, and conflicts found while importing existing allocations.
    ///
    /// JSON output has no `header`. It lists the endpoints that did not respond under
    /// `unreachable`, and the floating IPs that do not work under `failingFloatingIps`.
    /// `timeInDoubt` says whether the ledger's time may lag, and `verdict` has the first line.
    #[command(after_long_help = "\
Columns:
  LAG                committed log entries that the replica has not applied yet
  DIGEST             hash of the ledger; equal on replicas with the same APPLIED index
  CLUSTER-VERSION    the version in effect / the newest that the replica's binary supports")]
    Status(Client<status::StatusArgs>),
    /// Show IPPools and ExternalIPPools and their usage
    Pool(Noun<pool::PoolVerb>),
    /// Show each Pod's floating IP, its Node, and why it does not work
    ///
    /// A floating IP belongs to one Pod, and needs no change of IPAM: the Pod's Node hosts it, and
    /// translates it to the Pod's own IP. A Pod asks for one with the annotation
    /// holdfast.dev/floating-ip-pools, which names an ExternalIPPool that has the annotation
    /// holdfast.dev/floating: "true".
    Floating(Noun<floating::FloatingVerb>),
    /// Show or release the IPs reserved for StatefulSets
    Reservation(Noun<reservation::ReservationVerb>),
    /// Show or release the IPs that wait for absent owners
    ///
    /// An IP is set aside after a restore, after a Pod with holdfast.dev/when-deleted, and during a
    /// pool's cool-down.
    SetAside(Noun<set_aside::SetAsideVerb>),
    /// Show egress IPs and the Nodes that host them
    Egress(Noun<egress::EgressVerb>),
    /// Show Nodes, their agents and Pod attachments, or fence a Node
    Node(Noun<node::NodeVerb>),
    /// Allocate an IP to a named owner, or list allocated IPs
    ///
    /// The owner gets one IP for each address family of the pools. Repeating the command returns
    /// the same IPs.
    #[command(after_help = "\
Examples:
  holdfast grant vm-7 --pool pods                        allocate a free IP
  holdfast grant vm-7 --pool pods --address 10.2.2.40    allocate a specific IP
  holdfast grant list --owner vm-7
  holdfast grant release vm-7
  holdfast grant --pool pods -- list                     for an owner named like a subcommand")]
    Grant(Client<grant::GrantArgs>),
    /// Release all IPs of a named owner
    Release(Client<grant::ReleaseArgs>),
    /// Show past owners of an IP, or the Nodes that hosted it
    ///
    /// Each row is an interval during which an IP was allocated, attached to a Pod's container or
    /// assigned to a Node, or a Pod was bound to an ordinal. The newest comes first. -o wide adds the
    /// milliseconds, revision and cause of both ends, and the container of an attachment.
    ///
    /// A row `Gap` is an interval that a restore has lost. Standard error says where the history
    /// begins, if that could matter. JSON has both under `coverage`, and `truncated` if there are
    /// more rows than --limit.
    #[command(after_help = "\
Examples:
  holdfast history 10.0.0.7
  holdfast history 10.0.0.7 --at 2026-03-01T14:05:09Z    who had this IP then")]
    History(Client<history::HistoryArgs>),
    /// Show an object's IPs, what it is waiting for, and why
    ///
    /// Without KIND, every object with that name is shown. An object that the Kubernetes bridge
    /// refused is not in the ledger: `holdfast status` shows the reason.
    ///
    /// For an Egress, the output shows the ledger's assignment, not the state of the Nodes'
    /// datapath. Each Node is listed as eligible or with the first check that it fails.
    /// `NotOnRing` means that under consistent-hash, other Nodes own all its ring points.
    ///
    /// The floating IPs of a StatefulSet, a Pod or a Node are shown as in `floating list`. In JSON
    /// they are the item's `floatingIps`.
    ///
    /// With the Egress gateway, any scheduled Pod that has not terminated can be explained,
    /// whichever IPAM it uses. The output names the Egress that selects the Pod, and shows for each
    /// Pod IP the SNAT source IP, the Egress Node, the source ports, whether the Pod's Node has the
    /// rule, the tunnel state, and whether the destination is exempt. In JSON this is the item's
    /// `egress`. A Pod name without a namespace means the only such Pod in the ledger or, if the
    /// ledger has nothing of that name, the Pod in `default`.
    ///
    /// IP:PORT, as in a firewall's log, names the Pod that has this source port of an egress IP or
    /// a floating IP now. For a shared port, it names the candidates. Write IPv6 as `[IP]:PORT`.
    ///
    /// If the gateway is off, or the leader does not respond within 5s (1s with --stale), only the
    /// ledger is read. A Pod that is not in the ledger then gives exit code 1.
    #[command(
        override_usage = format!("holdfast {EXPLAIN_USAGE}"),
        after_help = format!("\
Why a Node cannot host an egress IP:
  {}

Examples:
  holdfast explain 10.0.0.7                     who has this IP, or why nobody does
  holdfast explain 192.0.2.10:5123              the Pod that uses this source port
  holdfast explain shop/kafka                   a StatefulSet or a Pod
  holdfast explain shop/web-0 --to 192.0.2.1    the Pod's source IP for this destination
  holdfast explain pool uplink                  only pools with this name",
            list_ineligible_reasons().join(", "))
    )]
    Explain(Client<explain::ExplainArgs>),
    /// Stream changes to the ledger, with their causes
    ///
    /// After a lost connection, the watch resumes on another replica without a gap. To resume a
    /// watch that has exited, pass the last revision that it printed to --after. The exit code is 1
    /// if that history has been compacted.
    ///
    /// Filters can be repeated and combined: a change is printed if any of them matches. With -o
    /// json, each line is one change.
    Watch(Client<watch::WatchArgs>),
    /// Collect status, objects, Events and logs into one archive
    ///
    /// The archive has each replica's status and version, the settings, and the ledger's Nodes,
    /// pools and IPs. With --kubernetes, it also has Holdfast's objects and Events, and the logs of
    /// its Pods. Secrets are left out, and keys, tokens and passwords are redacted.
    ///
    /// No quorum is needed. What cannot be read within --timeout causes a warning, and is listed in
    /// the archive's errors.txt. The exit code is 3 if nothing can be read. JSON output has `file`
    /// and `errors`.
    #[command(after_help = "\
Examples:
  holdfast bug-report --kubernetes
  holdfast bug-report report.tar.gz --kubernetes --node node1 --tail 2000")]
    BugReport(Client<bug_report::BugReportArgs>),
    /// Move all egress IPs off a Node and stop assigning new ones to it
    ///
    /// The command is refused if an IP would be left without a Node, unless --force is given.
    /// Floating IPs stay, because they move only with their Pods.
    Drain(Client<WithDryRun<operate::DrainArgs>>),
    /// Allow a drained Node to host egress IPs again
    Undrain(Client<WithDryRun<operate::UndrainArgs>>),
    /// Move an egress IP to a Node and exclude it from rebalancing
    Pin(Client<WithDryRun<operate::PinArgs>>),
    /// Remove the pin of an egress IP without moving it
    Unpin(Client<WithDryRun<operate::UnpinArgs>>),
    /// Spread egress IPs evenly across Nodes
    Rebalance(Client<WithDryRun<operate::RebalanceArgs>>),
    /// Show or change cluster-wide settings
    Settings(Noun<settings::SettingsVerb>),
    /// List, add, remove or replace Raft members
    Member(Noun<cluster::MemberVerb>),
    /// Show the Raft leader, or transfer leadership
    Leader(Noun<cluster::LeaderVerb>),
    /// Back up and restore the ledger
    ///
    /// Without a subcommand, this is `snapshot take`.
    #[command(after_help = "\
Examples:
  holdfast snapshot save backup.snapshot
  holdfast snapshot inspect backup.snapshot
  holdfast snapshot restore backup.snapshot --kubernetes
  holdfast snapshot restore --archive s3://backups/holdfast --data-dir DIR --name a")]
    Snapshot(snapshot::SnapshotArgs),
    /// Recover from quorum loss with the data of one surviving replica
    ///
    /// This creates a new Raft cluster whose only member is the stopped replica. Start that replica
    /// as before, then start the others with empty data directories and add them with
    /// `holdfast member add`. With --kubernetes, the command does all of this for the StatefulSet.
    ///
    /// Writes that only the lost replicas had are lost. Keep those replicas from starting with
    /// their old data: they exit once they reach the new cluster, but until then a majority of them
    /// can allocate the same IPs.
    Recover(restore::RecoverArgs),
    /// Convert a data directory of commit 19a7e00
    ///
    /// The replica must have been stopped cleanly. It becomes the only member of a new Raft
    /// cluster, with all its rows and history. The original files move to the subdirectory
    /// replaced-TIME. Start that replica as before, then start the others with empty data
    /// directories and add them with `holdfast member add`.
    #[command(hide = true)]
    Migrate(restore::MigrateArgs),
    /// Verify the ledger's integrity and compare it across replicas
    ///
    /// Each endpoint checks the ledger's invariants and recomputes its digest. The rows of all
    /// members are then compared at one log index, which needs the operator role. A member that
    /// differs from the majority stops. The exit code is 1 if a problem is found or a voter could
    /// not be compared.
    ///
    /// JSON output has the comparison under `group`, and the endpoints that did not respond under
    /// `unreachable`.
    Check(Client<Nothing>),
    /// Check that a cluster meets Holdfast's requirements
    ///
    /// Preflight only reads from the cluster. It prints a remedy for each failed check, and exits
    /// with 1 if there is one. Describe the planned install with flags; each names its Helm chart
    /// value. Free CPU and memory, volume sizes, and whether a provisioner is running are not
    /// checked.
    ///
    /// The kernel, runtime and CNI checks only warn unless --egress-gateway or --ipam needs them,
    /// and the storage and Node checks only warn with --cluster. These five also warn if you lack
    /// the RBAC permissions to run them, except that --egress-gateway must read the Nodes. In JSON,
    /// a warning has `fit: true` and its remedy in `warning`.
    #[command(after_help = preflight::format_help())]
    Preflight(preflight::PreflightArgs),
    /// Move a network from whereabouts or host-local without renumbering
    ///
    /// This reads the IPs of running Pods from their network-status annotation and `status.podIPs`,
    /// and prints a plan: the IPPools for the network's ranges, the new configuration, each Pod,
    /// and conflicts. The exit code is 1 if there are conflicts.
    ///
    /// With --apply it creates the pools, waits until the controller has imported every IP, and
    /// then switches the network to holdfast-ipam, together with all networks that have the same
    /// ranges. For the default network it names the pools in the Pods' Namespaces instead. No
    /// Pod is restarted.
    #[command(after_help = "\
Examples:
  holdfast import shop/storage                       show the plan
  holdfast import shop/storage --apply
  holdfast import --range 10.88.0.0/16 --pool lan    the default Pod network")]
    Import(import::ImportArgs),
    /// Print the CRDs of pools, Egress, BGPPolicy and Reservation
    #[command(
        after_help = "Example:\n  holdfast crds | kubectl apply --server-side --field-manager=holdfast -f -"
    )]
    Crds(crds::CrdsArgs),
    /// Make a hostPath volume writable for a replica
    ///
    /// The chart runs this as root in an init container, because the kubelet does not apply fsGroup
    /// to such a volume.
    #[command(hide = true)]
    InitVolume(init_volume::InitVolumeArgs),
}

impl Verb {
    pub async fn run(self) -> Result<(), Failure> {
        match self {
            Verb::Apply(it) => apply::run(&it.arguments, it.verb.args, it.verb.dry_run).await,
            Verb::Export(it) => export::run(&it.arguments, it.verb).await,
            Verb::Status(it) => status::run(&it.arguments, it.verb).await,
            Verb::Pool(it) => pool::run(&it.arguments, it.verb).await,
            Verb::Floating(it) => floating::run(&it.arguments, it.verb).await,
            Verb::Reservation(it) => reservation::run(&it.arguments, it.verb).await,
            Verb::SetAside(it) => set_aside::run(&it.arguments, it.verb).await,
            Verb::Egress(it) => egress::run(&it.arguments, it.verb).await,
            Verb::Node(it) => node::run(&it.arguments, it.verb).await,
            Verb::Grant(it) => grant::run(&it.arguments, it.verb).await,
            Verb::Release(it) => grant::run_release(&it.arguments, it.verb).await,
            Verb::History(it) => history::run(&it.arguments, it.verb).await,
            Verb::Explain(it) => explain::run(&it.arguments, it.verb).await,
            Verb::Watch(it) => watch::run(&it.arguments, it.verb).await,
            Verb::BugReport(it) => Box::pin(bug_report::run(&it.arguments, it.verb)).await,
            Verb::Drain(it) => operate::drain_node(it.verb, &it.arguments).await,
            Verb::Undrain(it) => it.verb.run(&it.arguments).await,
            Verb::Pin(it) => it.verb.run(&it.arguments).await,
            Verb::Unpin(it) => it.verb.run(&it.arguments).await,
            Verb::Rebalance(it) => it.verb.run(&it.arguments).await,
            Verb::Settings(it) => settings::run(&it.arguments, it.verb).await,
            Verb::Member(it) => cluster::run_member(&it.arguments, it.verb).await,
            Verb::Leader(it) => cluster::run_leader(&it.arguments, it.verb).await,
            Verb::Snapshot(verb) => Box::pin(snapshot::run(verb)).await,
            Verb::Recover(args) => restore::recover(args).await,
            Verb::Migrate(args) => Box::pin(restore::migrate(args)).await,
            Verb::Check(it) => cluster::run_check(&it.arguments).await,
            Verb::Preflight(args) => preflight::run(args).await,
            Verb::Import(args) => import::run(args).await,
            Verb::Crds(args) => Box::pin(crds::run(args)).await,
            Verb::InitVolume(args) => init_volume::run(&args),
        }
    }
}
