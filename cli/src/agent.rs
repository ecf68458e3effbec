//! `holdfast agent`: the flags and startup of the node agent.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, value_parser};
use holdfast_agent::{Check, GatewayOptions, Installation, Options, Replicas, Task};
use holdfast_api::connection::{Connect, Hosts};
use holdfast_api::host::{EndpointUrl, HostPort};
use holdfast_api::tls::{CredentialFiles, Credentials, KeyPairFiles};
use holdfast_api::{Access, Client};
use holdfast_k8s_translate::duration;
use holdfast_server::logging::{self, Format};
use holdfast_server::serve::Signals;
use holdfast_statemachine::address;
use ipnet::IpNet;
use tracing::info;

use crate::agent_removal::{DaemonSetName, Removal};
use crate::commands::parse_object_name;
use crate::failure::Failure;

const DEFAULT_RESTART_LEASE: Duration = Duration::from_mins(1);
const CHECKS: [(&str, Check); 5] = [
    ("plugins", Check::Plugins),
    ("uplink", Check::Uplink),
    ("directories", Check::Directories),
    ("order", Check::Order),
    ("sysctls", Check::Sysctls),
];

/// The options of `holdfast agent`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  holdfast agent --node-name node1 --endpoints 127.0.0.1:7601")]
pub struct AgentArgs {
    /// The name of this Node
    #[arg(
        long,
        env = "HOLDFAST_NODE_NAME",
        value_name = "NAME",
        required_unless_present = "cleanup"
    )]
    #[arg(value_parser = parse_object_name)]
    node_name: Option<String>,
    /// The controller replicas. List all of them, because only the leader serves agents
    #[arg(
        long,
        env = "HOLDFAST_ENDPOINTS",
        value_name = "HOST:PORT,...",
        value_delimiter = ','
    )]
    #[arg(required_unless_present = "cleanup")]
    endpoints: Vec<EndpointUrl>,
    /// Resolve these replica host names to these IPs instead of using DNS; TLS still verifies the
    /// names
    #[arg(long, env = "HOLDFAST_RESOLVE", value_name = "NAME=IP,...")]
    resolve: Option<Hosts>,
    /// CA bundle that verifies the replicas. Without it, connections are plaintext
    #[arg(long, env = "HOLDFAST_CERTIFICATE_AUTHORITY", value_name = "FILE")]
    certificate_authority: Option<PathBuf>,
    /// ServiceAccount token of a Pod on this Node, with the audience `holdfast`
    #[arg(
        long,
        env = "HOLDFAST_TOKEN_FILE",
        value_name = "FILE",
        requires = "certificate_authority"
    )]
    token_file: Option<PathBuf>,
    /// Client certificate of the user system:node:NAME, instead of a token
    #[arg(long, env = "HOLDFAST_CLIENT_CERTIFICATE", value_name = "FILE")]
    #[arg(requires_all = ["certificate_authority", "client_key"])]
    client_certificate: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(
        long,
        env = "HOLDFAST_CLIENT_KEY",
        value_name = "FILE",
        requires = "client_certificate"
    )]
    client_key: Option<PathBuf>,
    /// Directory of the agent's journal, spool and sockets. If you change it, set ipam.agentDir in
    /// each network
    #[arg(long, env = "HOLDFAST_AGENT_DIR", value_name = "DIR", default_value = Options::DATA_DIR)]
    agent_dir: PathBuf,
    /// Directory for runtime state. It must be emptied when the Node reboots, and only then
    #[arg(
        long,
        env = "HOLDFAST_RUN_DIR",
        value_name = "DIR",
        default_value = "/run/holdfast"
    )]
    run_dir: PathBuf,
    /// How long a CNI ADD waits for the controller or for a pending reservation, 5s to 3m
    #[arg(long, env = "HOLDFAST_ADD_WAIT", value_name = "DURATION", default_value = "30s", value_parser = parse_add_wait)]
    add_wait: Duration,
    /// Install the CNI plugins from this binary's directory, and the network configurations
    #[arg(long, env = "HOLDFAST_INSTALL")]
    install: bool,
    /// Remove the network configurations, and the plugins once the last attachment is gone;
    /// overrides --install
    #[arg(long, env = "HOLDFAST_UNINSTALL")]
    uninstall: bool,
    /// The DaemonSet of this agent. A stopping agent reads it from the API server. If it is
    /// deleted, or has turned IPAM or the gateway off, the agent removes the networks or the
    /// gateway's rules from this Node
    #[arg(long, env = "HOLDFAST_DAEMONSET", value_name = "NAMESPACE/NAME")]
    daemonset: Option<DaemonSetName>,
    /// Policy for the outbound traffic of selected Pods after --daemonset has removed the gateway.
    /// pass: it leaves as that of any other Pod; drop: the rules stay and drop it, until --cleanup
    /// or a reboot
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_AFTER_REMOVAL",
        value_name = "POLICY",
        default_value = "pass"
    )]
    #[arg(value_parser = ["pass", "drop"])]
    egress_after_removal: String,
    /// Directory of *.conflist files to install and keep in sync
    #[arg(long, env = "HOLDFAST_NETWORKS", value_name = "DIR")]
    networks: Option<PathBuf>,
    /// The container runtime's CNI plugin directory, for --install and --uninstall
    #[arg(
        long,
        env = "HOLDFAST_CNI_BIN_DIR",
        value_name = "DIR",
        default_value = "/opt/cni/bin"
    )]
    cni_bin_dir: PathBuf,
    /// The container runtime's CNI configuration directory, for --install and --uninstall
    #[arg(
        long,
        env = "HOLDFAST_CNI_CONF_DIR",
        value_name = "DIR",
        default_value = "/etc/cni/net.d"
    )]
    cni_conf_dir: PathBuf,
    /// Skip these Node checks, which run with --install
    #[arg(long, env = "HOLDFAST_IGNORE_CHECKS", value_name = "CHECK,...", value_delimiter = ',', value_parser = check_name_parser())]
    ignore_checks: Vec<Check>,
    /// Serve /metrics, /livez and /readyz over HTTP at this address
    #[arg(long, env = "HOLDFAST_METRICS_LISTEN", value_name = "HOST:PORT")]
    metrics_listen: Option<HostPort>,
    /// Log format
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_enum, default_value_t)]
    log_format: Format,
    /// Log level: error, warn, info, debug or trace
    #[arg(
        long,
        env = "HOLDFAST_LOG_LEVEL",
        value_name = "LEVEL",
        default_value = "info"
    )]
    log_level: String,
    #[command(flatten)]
    gateway: GatewayArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Egress gateway")]
struct GatewayArgs {
    /// Host egress IPs, and route and SNAT the traffic of selected Pods
    #[arg(long, env = "HOLDFAST_AGENT_GATEWAY")]
    egress_gateway: bool,
    /// Only host egress IPs, for Cilium's egress gateway: no tunnel, SNAT, policy routing or
    /// witnesses. Experimental
    #[arg(long, env = "HOLDFAST_EGRESS_CILIUM", requires = "egress_gateway")]
    egress_cilium: bool,
    /// Remove the gateway's nftables tables, routing rules, routes, IPs and tunnel from this Node,
    /// and exit
    #[arg(long)]
    cleanup: bool,
    /// The interface for egress IPs that are in its subnet or in no interface's, and the trunk for the
    /// VLANs of pools
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_INTERFACE",
        value_name = "NAME",
        requires = "egress_gateway"
    )]
    #[arg(value_parser = parse_interface_name)]
    egress_interface: Option<String>,
    /// The interface from which the Node's own BGP daemon advertises routed egress IPs (those
    /// outside the Node's subnets). The agent creates it if it is missing
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_ROUTE_LINK",
        value_name = "NAME",
        requires = "egress_gateway"
    )]
    #[arg(value_parser = parse_route_link)]
    egress_route_link: Option<String>,
    /// Exempt these destinations from SNAT, in addition to Pods, Services and Nodes
    #[arg(
        long,
        env = "HOLDFAST_EGRESS_EXCEPT",
        value_name = "CIDR,...",
        value_delimiter = ','
    )]
    #[arg(value_parser = parse_cidr, requires = "egress_gateway")]
    egress_except: Vec<IpNet>,
    /// The directory in which the container runtime's libcni records each Pod's attachments. The
    /// agent only reads it
    #[arg(
        long,
        env = "HOLDFAST_CNI_RESULTS_DIR",
        value_name = "DIR",
        default_value = "/var/lib/cni/results"
    )]
    cni_results_dir: PathBuf,
    /// Policy for the outbound connections of a Pod that the controller has not named yet. pass: they
    /// wait, unless the Node can tell that nothing selects the Pod or has had no agent for 5m; drop:
    /// they always wait
    #[arg(
        long,
        env = "HOLDFAST_UNKNOWN_PODS",
        value_name = "POLICY",
        default_value = "pass"
    )]
    #[arg(value_parser = ["pass", "drop"], requires = "egress_gateway")]
    unknown_pods: String,
    /// Policy for this Node's egress IPs and floating IPs while there is no leader. witnesses: keep
    /// them as long as the witnesses vouch for the lease; drop: release them; keep: keep them,
    /// although two Nodes may then use one IP, so choose it only where no IP moves by itself, and
    /// not with egress IPs from a pool
    #[arg(
        long,
        env = "HOLDFAST_LEASE_WITHOUT_QUORUM",
        value_name = "POLICY",
        default_value = "witnesses"
    )]
    #[arg(value_parser = ["witnesses", "drop", "keep"], requires = "egress_gateway")]
    lease_without_quorum: String,
    /// block: SNAT each Pod to its own range of source ports, and to shared ones when that is full;
    /// keep: preserve source ports, at the risk of collisions after a failover
    #[arg(
        long,
        env = "HOLDFAST_SOURCE_PORTS",
        value_name = "MODE",
        default_value = "block"
    )]
    #[arg(value_parser = ["block", "keep"], requires = "egress_gateway")]
    source_ports: String,
    /// How long the Node keeps its egress IPs while the agent restarts, up to 10m and capped by the
    /// controller's --egress-restart-lease. With 0s, a stopping agent releases them. If set, it also
    /// replaces the 5m of floating IPs [default: 60s]
    #[arg(long, env = "HOLDFAST_RESTART_LEASE", value_name = "DURATION")]
    #[arg(value_parser = parse_restart_lease, requires = "egress_gateway")]
    restart_lease: Option<Duration>,
    /// long: floating IPs outlast a crashed or cut-off agent by 40s and its restart by 5m, and wait
    /// as long before they leave a silent Node; short: they have the leases of egress IPs
    #[arg(
        long,
        env = "HOLDFAST_FLOATING_LEASE",
        value_name = "LENGTH",
        default_value = "long"
    )]
    #[arg(value_parser = ["long", "short"], requires = "egress_gateway")]
    floating_lease: String,
    /// The UDP port of the VXLAN tunnel; it must be the same on all Nodes
    #[arg(
        long,
        env = "HOLDFAST_TUNNEL_PORT",
        value_name = "PORT",
        default_value_t = 8479
    )]
    #[arg(value_parser = value_parser!(u16).range(1..), requires = "egress_gateway")]
    tunnel_port: u16,
    /// The VNI of the VXLAN tunnel; it must be the same on all Nodes
    #[arg(
        long,
        env = "HOLDFAST_TUNNEL_VNI",
        value_name = "VNI",
        default_value_t = 7600
    )]
    #[arg(value_parser = value_parser!(u32).range(1..1 << 24), requires = "egress_gateway")]
    tunnel_vni: u32,
    /// The fwmark bits that the agent may use: 3 to 8 contiguous bits. Three marks are reserved,
    /// plus one for each pool gateway
    #[arg(
        long,
        env = "HOLDFAST_MARK_MASK",
        value_name = "HEX",
        default_value = "0x7f"
    )]
    #[arg(value_parser = parse_mark_mask, requires = "egress_gateway")]
    mark_mask: u32,
    /// The ID of the agent's first routing table; it uses at most one table per mark
    #[arg(
        long,
        env = "HOLDFAST_ROUTE_TABLE",
        value_name = "NUMBER",
        default_value_t = 7600
    )]
    #[arg(value_parser = value_parser!(u32).range(256..1 << 31), requires = "egress_gateway")]
    route_table: u32,
    /// The priority of the agent's ip rules; it also uses NUMBER - 1
    #[arg(
        long,
        env = "HOLDFAST_RULE_PRIORITY",
        value_name = "NUMBER",
        default_value_t = 76
    )]
    #[arg(value_parser = value_parser!(u32).range(1..32_766), requires = "egress_gateway")]
    rule_priority: u32,
    /// The priority of the agent's nftables prerouting chain; it must be after DNAT (-100)
    #[arg(long, env = "HOLDFAST_HOOK_PRIORITY", value_name = "NUMBER", default_value_t = -90, allow_negative_numbers = true)]
    #[arg(value_parser = value_parser!(i32).range(-99..), requires = "egress_gateway")]
    hook_priority: i32,
}

impl GatewayArgs {
    fn into_options(self, own_namespace: String) -> Option<GatewayOptions> {
        self.egress_gateway.then_some(GatewayOptions {
            is_cilium_mode: self.egress_cilium,
            interface: self.egress_interface,
            route_link: self.egress_route_link,
            except: self.egress_except,
            drops_unknown_pods: self.unknown_pods == "drop",
            cni_results: self.cni_results_dir,
            own_namespace,
            api_service: std::env::var("KUBERNETES_SERVICE_HOST")
                .ok()
                .and_then(|host| host.parse().ok()),
            keeps_without_quorum: self.lease_without_quorum == "keep",
            asks_witnesses: self.lease_without_quorum == "witnesses",
            keeps_source_ports: self.source_ports == "keep",
            restart_lease: self.restart_lease.unwrap_or(DEFAULT_RESTART_LEASE),
            has_long_lease: self.floating_lease == "long",
            has_long_restart_lease: self.restart_lease.is_none(),
            tunnel_port: self.tunnel_port,
            tunnel_vni: self.tunnel_vni,
            mark_mask: self.mark_mask,
            route_table: self.route_table,
            rule_priority: self.rule_priority,
            hook_priority: self.hook_priority,
        })
    }
}

fn check_name_parser() -> impl TypedValueParser<Value = Check> {
    let named = |name: String| {
        CHECKS
            .into_iter()
            .find(|(known, _)| *known == name)
            .expect("it is a possible value")
            .1
    };
    PossibleValuesParser::new(CHECKS.map(|(name, _)| name)).map(named)
}

fn parse_restart_lease(text: &str) -> Result<Duration, &'static str> {
    let allowed = duration::parse(text)
        .map(Duration::from_millis)
        .filter(|it| *it <= holdfast_server::grpc::LEASE_MAX);
    allowed.ok_or("expected a duration from 0s to 10m")
}

#[derive(Debug, thiserror::Error)]
enum BadNetwork {
    #[error("expected a CIDR such as 10.0.0.0/8, with {0}")]
    Address(#[from] address::BadAddress),
    #[error("expected a prefix length of at most 32, or 128 for IPv6")]
    PrefixLength,
}

/// Reads a CIDR or a single IP. As in manifests, a CIDR with host bits stands for its network.
fn parse_cidr(text: &str) -> Result<IpNet, BadNetwork> {
    let (ip, length) = text
        .trim()
        .split_once('/')
        .map_or((text.trim(), None), |(ip, length)| (ip, Some(length)));
    let ip = address::parse(ip)?;
    let network = length.map_or(Some(ip.into()), |length| {
        IpNet::new(ip, length.parse().ok()?).ok()
    });
    network.map(|it| it.trunc()).ok_or(BadNetwork::PrefixLength)
}

/// Reads a name that Linux allows for an interface (`dev_valid_name`).
fn parse_interface_name(text: &str) -> Result<String, &'static str> {
    let is_name = (1..=15).contains(&text.len())
        && !text.contains(|c: char| c.is_whitespace() || "/:,*".contains(c));
    is_name
        .then(|| text.to_owned())
        .ok_or("expected the name of one interface, such as eth0")
}

/// Linux would take a `%` for a pattern, and give the new link another name.
fn parse_route_link(text: &str) -> Result<String, &'static str> {
    if GatewayOptions::RESERVED_LINKS.contains(&text) {
        return Err(
            "the agent uses this interface for another purpose; expected another name, such as egress0",
        );
    }
    let name = parse_interface_name(text)
        .ok()
        .filter(|name| !name.contains('%') && !matches!(name.as_str(), "." | ".."));
    name.ok_or("expected the name of one interface, of at most 15 bytes, such as egress0")
}

fn parse_mark_mask(text: &str) -> Result<u32, &'static str> {
    let mask = text
        .strip_prefix("0x")
        .and_then(|digits| u32::from_str_radix(digits, 16).ok());
    let is_run =
        |mask: &u32| mask.leading_zeros() + mask.count_ones() + mask.trailing_zeros() == u32::BITS;
    let allowed = mask
        .filter(is_run)
        .filter(|mask| (3..=8).contains(&mask.count_ones()));
    allowed.ok_or("expected 3 to 8 contiguous bits, such as 0x7f or 0x3c00")
}

fn parse_add_wait(text: &str) -> Result<Duration, &'static str> {
    let allowed = duration::parse(text).filter(|millis| (5_000..=180_000).contains(millis));
    allowed
        .map(Duration::from_millis)
        .ok_or("expected a duration from 5s to 3m")
}

/// Runs the agent until a signal or a fatal error stops it.
pub async fn run(args: AgentArgs) -> Result<(), Failure> {
    logging::start(args.log_format, &args.log_level)?;
    if args.gateway.cleanup {
        return Ok(holdfast_agent::cleanup(&args.run_dir, &args.agent_dir)?);
    }

    let node = args.node_name.expect("it is required without --cleanup");
    let mut signals = Signals::listen()?;

    let own = args
        .client_certificate
        .zip(args.client_key)
        .map(|(certificate, key)| KeyPairFiles { certificate, key });
    let read = args
        .certificate_authority
        .map(|authorities| Credentials::read(CredentialFiles { authorities, own }));
    let credentials = read
        .transpose()
        .map_err(|error| Failure::Usage(error.to_string()))?
        .map(Arc::new);
    let connect = Connect::resolving(args.resolve.unwrap_or_default());
    let access = Access {
        credentials,
        connect,
        ..Access::default()
    };

    let endpoints: Vec<String> = args
        .endpoints
        .iter()
        .map(|url| url.as_ref().to_owned())
        .collect();
    // This connects to nothing. It refuses endpoints that do not fit the credentials, before
    // anything is changed.
    Client::with_access(&endpoints, &access)?;

    let installation = Installation {
        task: match (args.uninstall, args.install) {
            (true, _) => Task::Uninstall,
            (false, true) => Task::Install,
            (false, false) if args.networks.is_some() => {
                return Err(Failure::Usage("--networks requires --install".to_owned()));
            }
            (false, false) => Task::Leave,
        },
        plugins: std::env::current_exe()?.with_file_name(""),
        networks: args.networks,
        bin_dir: args.cni_bin_dir,
        conf_dir: args.cni_conf_dir,
        ignored_checks: args.ignore_checks,
    };

    info!(
        node,
        version = env!("CARGO_PKG_VERSION"),
        commit = holdfast_server::version::read_commit(),
        "started"
    );

    let own_namespace = args
        .daemonset
        .as_ref()
        .map_or("holdfast", |it| &it.namespace)
        .to_owned();
    let may_remove_gateway = args.gateway.egress_gateway && args.egress_after_removal == "pass";
    let removal = args.daemonset.map(|daemon_set| Removal {
        daemon_set,
        networks: (installation.task != Task::Leave)
            .then(|| (installation.clone(), args.agent_dir.clone())),
        gateway: may_remove_gateway.then(|| (args.run_dir.clone(), args.agent_dir.clone())),
    });

    let options = Options {
        node,
        replicas: Replicas {
            endpoints,
            access,
            token_file: args.token_file,
        },
        data_dir: args.agent_dir,
        run_dir: args.run_dir,
        add_wait: args.add_wait,
        installation,
        gateway: args.gateway.into_options(own_namespace),
        metrics_listen: args.metrics_listen.map(|at| at.to_string()),
    };

    let stop = async move {
        let signal = signals.next().await;
        info!(signal, "stopping");
    };
    holdfast_agent::run(options, Box::pin(stop)).await?;

    if let Some(removal) = removal {
        removal.clean_up_if_unwanted().await?;
    }
    info!("stopped");
    Ok(())
}
