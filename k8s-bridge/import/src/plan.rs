//! The import plan: the objects to change, the owner of each address, and conflicts. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_cni::VERSIONS;
use holdfast_k8s_objects::network::{IPAM_TYPE, Selection, main_plugin};
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::{Kind, Network, Object, Pod};
use holdfast_k8s_translate::{self as translate, Accepted, annotations};
use holdfast_statemachine::{Action, Family, Mode, Name, Range, Rejection, pool_spec};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::previous_ipam::{IpamError, PreviousIpam};
use super::ranges::Subnet;

const FLAT_FILE_WARNING: &str = "whereabouts also takes keys from /etc/cni/net.d/whereabouts.d/whereabouts.conf on the \
    Nodes: if that file has exclude, routes, gateway or dns, pass a copy with --flat-file";

/// The parameters of an import.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The namespace and the name of a `NetworkAttachmentDefinition`. `None` for the default
    /// network.
    pub network: Option<(Name, Name)>,
    /// The ranges of the default network, as whereabouts writes them.
    pub ranges: Vec<String>,
    /// Gateways for the subnets that specify none.
    pub gateways: Vec<IpAddr>,
    /// The name of the first pool.
    pub pool: Name,
    /// The content of the file from which whereabouts takes the keys that the network lacks.
    pub flat_file: Option<Map<String, Value>>,
}

/// An address that a running Pod keeps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Holder {
    /// The address.
    pub address: IpAddr,
    /// Its pool.
    pub pool: Name,
    /// The Pod's namespace.
    pub namespace: Name,
    /// The Pod's name.
    pub pod: Name,
    /// The Pod's interface.
    pub interface: Option<Name>,
    /// The StatefulSet whose ordinal keeps the address for later Pods.
    #[serde(rename = "statefulSet")]
    pub stateful_set: Option<Name>,
}

/// The plan of an import.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Plan {
    /// The IPPools to create.
    pub pools: Vec<Value>,
    /// The networks or Namespaces to change once the pools have recorded the holders, as merge
    /// patches.
    pub patches: Vec<Value>,
    /// The addresses that running Pods keep, ascending.
    pub holders: Vec<Holder>,
    /// The conflicts that block the import.
    pub conflicts: Vec<String>,
    /// The starting Pods, which may have been given an IP that they do not report yet.
    pub starting: Vec<String>,
    /// Warnings about anything that the plan could not check.
    pub warnings: Vec<String>,
}

impl Plan {
    /// Plans the import for a cluster with these networks, pools, Namespaces and Pods.
    pub fn of(request: &Request, objects: &[Object]) -> Result<Plan, String> {
        let networks = objects.iter().filter_map(|it| {
            if let Object::Network(it) = it {
                Some(&**it)
            } else {
                None
            }
        });
        let named = request
            .network
            .as_ref()
            .map(|(namespace, name)| format!("{namespace}/{name}"));

        let mut plan = Plan::default();
        let mut flat_path = Value::Null;
        let previous = if let Some(named) = &named {
            let about = format!("NetworkAttachmentDefinition {named}");
            let network = networks
                .clone()
                .find(|it| network_id(it) == *named)
                .ok_or(format!("{about} not found"))?;
            let ipam = read_main_plugin(network).unwrap_or_default()["ipam"].take();
            if ipam["type"] == "whereabouts"
                && ipam["configuration_path"].is_null()
                && request.flat_file.is_none()
            {
                plan.warnings.push(FLAT_FILE_WARNING.to_owned());
            }
            flat_path = ipam["configuration_path"].clone();
            read_ipam(network, &request.gateways, request.flat_file.as_ref())
                .map_err(|why| format!("{about}: {why}"))?
        } else {
            let ranges: Vec<Value> = request
                .ranges
                .iter()
                .map(|range| json!({"range": range}))
                .collect();
            let plugin =
                json!({"isGateway": true, "ipam": {"type": "whereabouts", "ipRanges": ranges}});
            let previous = PreviousIpam::read(&plugin, &request.gateways, None);
            let previous = previous.map_err(|why| format!("--range: {why}"))?;
            plan.conflicts.extend(
                previous
                    .conflicts
                    .iter()
                    .map(|why| format!("--range: {why}")),
            );
            previous
        };

        let pools = assign_pool_names(&request.pool, previous.subnets.clone());
        plan.add_pools(&pools, objects);

        let mut switched = BTreeSet::new();
        // The requested network goes last, so that an interrupted import can be repeated.
        let (last, others): (Vec<&Network>, Vec<&Network>) =
            networks.partition(|it| Some(network_id(it)) == named);
        for network in others.into_iter().chain(last) {
            let has_same_file = read_main_plugin(network).unwrap_or_default()["ipam"]["configuration_path"]
                == flat_path;
            let flat_file = request.flat_file.as_ref().filter(|_| has_same_file);
            let own = read_ipam(network, &request.gateways, flat_file)
                .or_else(|_| read_ipam(network, &[], flat_file));
            if let Some(why) = own
                .as_ref()
                .err()
                .filter(|_| count_previous_ipams(network) > 0)
            {
                let name = network_id(network);
                plan.warnings.push(format!(
                    "check that NetworkAttachmentDefinition {name} has other ranges: {why}"
                ));
            }

            let own = own.unwrap_or_default();
            if named.is_some()
                && (&own.subnets, &own.network_name) == (&previous.subnets, &previous.network_name)
            {
                switched.insert(Some(Name::from(network_id(network))));
                plan.switch_network(network, &own, &pools);
            } else if let Some(pool) =
                find_overlapping_pool(&pools, own.subnets.iter().flat_map(|it| &it.ranges))
            {
                let name = network_id(network);
                plan.conflicts.push(format!(
                    "NetworkAttachmentDefinition {name} also allocates from the ranges of IPPool {pool}: give both \
                     networks the same ipam, or disjoint ranges"
                ));
            } else if is_already_switched(network, &pools) {
                switched.insert(Some(Name::from(network_id(network))));
            }
        }

        if named.is_none() {
            switched.insert(None);
        }
        plan.add_holders(&pools, &switched, objects);
        if named.is_none() {
            plan.annotate_namespaces(&pools, objects);
        }

        Ok(plan)
    }

    fn add_pools(&mut self, pools: &[(Name, Subnet)], objects: &[Object]) {
        let existing = objects
            .iter()
            .filter(|it| matches!(it.kind(), Kind::IpPool | Kind::ExternalIpPool));
        let mut existing: Vec<&Object> = existing.collect();
        for (name, subnet) in pools {
            let pool = json!({
                "apiVersion": Kind::IpPool.api_version(),
                "kind": Kind::IpPool.name(),
                "metadata": {"name": name, "annotations": {annotations::IMPORT: "true"}},
                "spec": subnet.pool_spec(),
            });
            let wanted = Object::from_value(Kind::IpPool, &pool).map_err(InvalidPool::Malformed);
            let wanted = wanted.and_then(|pool| usable_ranges(&pool));
            if let Err(why) = &wanted {
                self.conflicts
                    .push(format!("IPPool {name} would be invalid: {why}"));
            }
            let namesake = existing
                .extract_if(.., |it| {
                    it.kind() == Kind::IpPool && it.metadata().name == *name
                })
                .next();
            if namesake.is_some_and(|namesake| usable_ranges(namesake) != wanted) {
                self.conflicts.push(format!(
                    "IPPool {name} exists with other ranges: choose another name with --pool"
                ));
            }
            self.pools.push(pool);
        }
        for other in existing {
            if let Some(pool) =
                find_overlapping_pool(pools, &usable_ranges(other).unwrap_or_default())
            {
                self.conflicts.push(format!(
                    "{} overlaps IPPool {pool}: delete or shrink it",
                    other.reference()
                ));
            }
        }
    }

    /// Plans to replace a network's `ipam`.
    fn switch_network(
        &mut self,
        network: &Network,
        previous: &PreviousIpam,
        pools: &[(Name, Subnet)],
    ) {
        let mut config = network.config().unwrap_or_default();
        let version = &config["cniVersion"];
        let version_conflict = VERSIONS.iter().all(|it| version != it).then(|| {
            let version = version.as_str().unwrap_or_default();
            let supported = VERSIONS.join(", ");
            format!(
                "cniVersion is {version:?}, but holdfast-ipam supports {supported}: set it to 0.3.1, and then replace \
                 the network's Pods, so that they show their IPs"
            )
        });
        let second_ipam = (count_previous_ipams(network) > 1)
            .then(|| "several plugins have an ipam: keep one".to_owned());
        let conflicts = version_conflict
            .iter()
            .chain(&second_ipam)
            .chain(&previous.conflicts);
        self.conflicts.extend(
            conflicts
                .map(|why| format!("NetworkAttachmentDefinition {}: {why}", network_id(network))),
        );
        let Some(plugin) = main_plugin(&mut config) else {
            return;
        };
        plugin["ipam"] =
            previous.build_section(&pools.iter().map(|(name, _)| name).collect::<Vec<_>>());
        let metadata = &network.metadata;
        self.patches.push(json!({
            "apiVersion": Kind::Network.api_version(),
            "kind": Kind::Network.name(),
            "metadata": {
                "namespace": metadata.namespace(),
                "name": metadata.name,
                "resourceVersion": metadata.resource_version,
            },
            "spec": {"config": config.to_string()},
        }));
    }

    fn add_holders(
        &mut self,
        pools: &[(Name, Subnet)],
        switched: &BTreeSet<Option<Name>>,
        objects: &[Object],
    ) {
        let mut users: BTreeMap<IpAddr, String> = BTreeMap::new();
        for object in objects {
            let Object::Pod(pod) = object else { continue };
            if translate::pod_is_gone(pod) {
                continue;
            }

            let about = object.reference().to_string();
            let shown = pod.reported_addresses();
            let selections = list_selections(pod);
            let joined = selections
                .iter()
                .map(|it| Some(it.network_id()))
                .chain([None]);
            for network in joined.filter(|it| switched.contains(it) && !pod.spec.host_network) {
                let is_default = network.is_none()
                    || selections
                        .iter()
                        .any(|it| it.replaces_default && network == Some(it.network_id()));
                let is_shown = shown
                    .iter()
                    .any(|it| it.network == network || (is_default && it.network.is_none()));
                match (network, pod.status.phase.as_deref()) {
                    // Its next sandbox may get another IP than the one that it shows.
                    _ if pod.status.needs_sandbox => self.starting.push(about.clone()),
                    _ if is_shown => {}
                    (Some(network), Some("Running")) => self.conflicts.push(format!(
                        "{about} runs, but shows no IP on network {network}: delete it, once nothing else conflicts"
                    )),
                    _ if pod.spec.node_name.is_some() => self.starting.push(about.clone()),
                    _ => {}
                }
            }

            for shown in shown {
                let address = shown.address;
                let pool = pools
                    .iter()
                    .find(|(_, subnet)| subnet.allocates(address))
                    .map(|(name, _)| name);
                let has_family = pools
                    .iter()
                    .any(|(_, subnet)| subnet.family() == Family::of(address));
                let network = shown.network.or_else(|| {
                    let named = selections
                        .iter()
                        .find(|it| it.replaces_default)
                        .map(Selection::network_id);
                    named.filter(|_| !switched.contains(&None))
                });

                match (pool, switched.contains(&network)) {
                    (None, true) if has_family => self.conflicts.push(format!(
                        "{about} has {address}, which is outside the ranges, excluded, or the gateway: widen the \
                         range, or delete the Pod"
                    )),
                    (None, _) => {}
                    (Some(pool), false) => self.conflicts.push(format!(
                        "{about} has {address} of IPPool {pool} on another network: exclude it from the range"
                    )),
                    (Some(pool), true) => {
                        if let Some(other) = users.insert(address, about.clone()) {
                            self.conflicts.push(format!("{other} and {about} both have {address}: delete one of them"));
                        }
                        let is_fixed = |it: &Selection| it.names_addresses() && network == Some(it.network_id());
                        let ordinal =
                            translate::find_ordinal(&pod.metadata).filter(|_| !selections.iter().any(is_fixed));
                        self.holders.push(Holder {
                            address,
                            pool: pool.clone(),
                            namespace: pod.metadata.namespace(),
                            pod: pod.metadata.name.clone(),
                            interface: shown.interface,
                            stateful_set: ordinal.map(|(set, _)| set),
                        });
                    }
                }
            }
        }

        self.holders.sort();
        self.starting.dedup();
    }

    /// The default network has no object that could name its pools, so each Namespace with a holder
    /// names them.
    fn annotate_namespaces(&mut self, pools: &[(Name, Subnet)], objects: &[Object]) {
        let names = pools
            .iter()
            .map(|(name, _)| &**name)
            .collect::<Vec<_>>()
            .join(",");
        let used: BTreeSet<&Name> = self
            .holders
            .iter()
            .map(|holder| &holder.namespace)
            .collect();
        for object in objects
            .iter()
            .filter(|it| it.kind() == Kind::Namespace && used.contains(&it.metadata().name))
        {
            let name = &object.metadata().name;
            let key = annotations::POOLS;
            match object.metadata().annotations.get(key) {
                Some(other) if *other != names => {
                    self.conflicts.push(format!(
                        "Namespace {name} has {key}={other}: remove that annotation"
                    ));
                }
                _ => self.patches.push(json!({
                    "apiVersion": Kind::Namespace.api_version(),
                    "kind": Kind::Namespace.name(),
                    "metadata": {"name": name, "annotations": {key: names}},
                })),
            }
        }
    }
}

/// `NAMESPACE/NAME`, as a Pod's network status has it.
fn network_id(network: &Network) -> String {
    format!("{}/{}", network.metadata.namespace(), network.metadata.name)
}

fn read_main_plugin(network: &Network) -> Result<Value, IpamError> {
    let mut config = network.config().map_err(IpamError::Json)?;
    main_plugin(&mut config)
        .map(Value::take)
        .ok_or(IpamError::NoIpam)
}

fn read_ipam(
    network: &Network,
    gateways: &[IpAddr],
    flat_file: Option<&Map<String, Value>>,
) -> Result<PreviousIpam, IpamError> {
    let plugin = read_main_plugin(network)?;
    if plugin["ipam"]["type"] == IPAM_TYPE {
        return Err(IpamError::AlreadyImported);
    }
    PreviousIpam::read(&plugin, gateways, flat_file)
}

/// How often a network names whereabouts or host-local, in whichever plugin and under whichever
/// key.
fn count_previous_ipams(network: &Network) -> usize {
    let config = network
        .config()
        .unwrap_or_default()
        .to_string()
        .to_lowercase();
    [r#""type":"whereabouts""#, r#""type":"host-local""#]
        .iter()
        .map(|it| config.matches(it).count())
        .sum()
}

/// Whether an earlier attempt has switched this network to the pools.
fn is_already_switched(network: &Network, pools: &[(Name, Subnet)]) -> bool {
    read_main_plugin(network).unwrap_or_default()["ipam"]["pools"]
        == pools.iter().map(|(name, _)| &**name).collect::<Value>()
}

/// The Multus networks that a Pod asks for.
fn list_selections(pod: &Pod) -> Vec<Selection> {
    Selection::all(&pod.metadata.annotations, &pod.metadata.namespace()).unwrap_or_default()
}

fn assign_pool_names(first: &Name, subnets: Vec<Subnet>) -> Vec<(Name, Subnet)> {
    let name = |number| {
        if number == 1 {
            first.clone()
        } else {
            format!("{first}-{number}").into()
        }
    };
    (1..).map(name).zip(subnets).collect()
}

fn find_overlapping_pool<'a, 'b>(
    pools: &'a [(Name, Subnet)],
    ranges: impl IntoIterator<Item = &'b Range>,
) -> Option<&'a Name> {
    ranges.into_iter().find_map(|range| {
        let overlaps = |subnet: &Subnet| {
            subnet
                .ranges
                .iter()
                .any(|own| own.intersection(*range).is_some())
        };
        pools
            .iter()
            .find(|(_, subnet)| overlaps(subnet))
            .map(|(name, _)| name)
    })
}

#[derive(Debug, PartialEq, thiserror::Error)]
enum InvalidPool {
    #[error(transparent)]
    Malformed(FieldProblem),
    #[error("{}", .0.message())]
    Field(FieldProblem),
    #[error(transparent)]
    Rejected(Rejection),
}

fn usable_ranges(pool: &Object) -> Result<Vec<Range>, InvalidPool> {
    if let Some(problem) = translate::check_range_count(pool) {
        return Err(InvalidPool::Field(problem));
    }
    let translated = translate::translate(Accepted::default(), pool, None, &())
        .map_err(|mut problems| InvalidPool::Field(problems.swap_remove(0)))?;
    let Some(Action::PutPool { put, .. }) = translated.into_first_action() else {
        return Ok(Vec::new());
    };
    pool_spec::usable_in(Mode::Standalone, &put).map_err(InvalidPool::Rejected)
}
