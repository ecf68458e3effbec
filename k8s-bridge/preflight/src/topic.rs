//! The list of all checks. A check runs only as part of a topic, so the help lacks none.

use futures::future::join_all;
use holdfast_statemachine::adopt::Mode;
use kube::Client;

use crate::{
    Check, Finding, Plan, antrea, api_services, bgp, cilium, claims, cni, crds, floating, nodes,
    pod_security, rbac, server, storage, webhooks,
};

/// Checks that read the same objects.
#[derive(Clone, Copy)]
pub(super) enum Topic {
    Version,
    Lease,
    Crds,
    Antrea,
    Webhooks,
    ApiServices,
    Rbac,
    Storage,
    Nodes,
    PodSecurity,
    Cni,
    ServiceCidrs,
    Bgp,
    FloatingIps,
}

impl Topic {
    /// What every controller requires of the Kubernetes API.
    pub(super) const OF_API: [Topic; 7] = [
        Topic::Version,
        Topic::Lease,
        Topic::Crds,
        Topic::Antrea,
        Topic::Webhooks,
        Topic::ApiServices,
        Topic::Rbac,
    ];
    /// What depends on the planned install.
    const OF_INSTALL: [Topic; 7] = [
        Topic::Storage,
        Topic::Nodes,
        Topic::PodSecurity,
        Topic::Cni,
        Topic::ServiceCidrs,
        Topic::Bgp,
        Topic::FloatingIps,
    ];

    pub(super) fn list_all() -> Vec<Topic> {
        Topic::OF_API.into_iter().chain(Topic::OF_INSTALL).collect()
    }

    /// The subject of each check, and when it fails.
    fn describe_failures(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Topic::Version => &[("Kubernetes", "it is older than 1.31")],
            Topic::Lease => &[("Lease", "another Holdfast controller serves the cluster")],
            Topic::Crds => &[(
                "CRDs",
                "they belong to the other mode, or are missing and --helm is not given",
            )],
            Topic::Antrea => &[(
                "Antrea",
                "its controller or its agents conflict with the mode",
            )],
            Topic::Webhooks => &[("webhooks", "one would reject pools or Egresses")],
            Topic::ApiServices => &[("APIServices", "an aggregated API is unavailable")],
            Topic::Rbac => &[("RBAC", "the account lacks a permission that the mode needs")],
            Topic::Storage => &[(
                "storage",
                "there is no StorageClass with a provisioner, nor a PersistentVolume per replica",
            )],
            Topic::Nodes => &[
                (
                    "Nodes",
                    "fewer Nodes are schedulable than there are replicas",
                ),
                (
                    "kernels",
                    "a Node runs Linux before 5.18, other than the kernel of RHEL 9.4 or later",
                ),
                (
                    "runtimes",
                    "a Node runs containerd before 1.6 (before 2.0, a warning about cniVersion 1.1.0)",
                ),
            ],
            Topic::PodSecurity => &[(
                "Pod Security",
                "admission would reject the chart's Pods for their host network or hostPath volumes",
            )],
            Topic::Cni => &[
                ("CNI", "Cilium, Calico or OVN-Kubernetes bypasses netfilter"),
                ("Cilium", "with --egress-cilium, its gateway is off"),
            ],
            Topic::ServiceCidrs => &[("ServiceCIDRs", "never; it only warns")],
            Topic::Bgp => &[("BGP", "never; it only warns")],
            Topic::FloatingIps => &[
                ("readiness gate", "never; it only warns"),
                ("floating IPs", "never; it only warns"),
            ],
        }
    }
}

/// The subject of each check and when it fails, in the order of the results.
pub fn describe_checks() -> impl Iterator<Item = (&'static str, &'static str)> {
    Topic::list_all()
        .into_iter()
        .flat_map(Topic::describe_failures)
        .copied()
}

/// The inputs of the checks.
pub(super) struct Inspection<'a> {
    pub client: &'a Client,
    pub mode: Mode,
    pub plan: &'a Plan,
    /// The Lease is checked first, because `is_new` depends on it.
    pub lease: Finding,
    /// Whether the replicas have yet to be scheduled.
    pub is_new: bool,
}

impl Inspection<'_> {
    /// Checks all topics at once, and returns the results in their order.
    pub(super) async fn run_checks(&self, topics: &[Topic]) -> Vec<Check> {
        let mut pending = Vec::new();
        for topic in topics {
            pending.push(Box::pin(self.check_topic(*topic)));
        }

        join_all(pending).await.concat()
    }

    async fn check_topic(&self, topic: Topic) -> Vec<Check> {
        let Inspection {
            client, mode, plan, ..
        } = *self;
        let mut checks: Vec<Check> = Vec::new();

        match topic {
            Topic::Version => checks.push(server::check_version(client).await.into()),
            Topic::Lease => checks.push(self.lease.clone().into()),
            Topic::Crds => {
                checks = require_all(crds::check(client, mode, plan.installs_crds).await);
            }
            Topic::Antrea => checks = require_all(antrea::check(client, mode).await),
            Topic::Webhooks => checks = require_all(webhooks::check_webhooks(client, mode).await),
            Topic::ApiServices => checks = require_all(api_services::check(client).await),
            Topic::Rbac => checks.push(rbac::check(client, mode).await.into()),
            Topic::Storage => {
                let mut storage = storage::check_storage(client, plan).await;
                storage.required &= self.is_new;
                checks.push(storage);

                for finding in claims::find_terminating_claims(client, &plan.namespace).await {
                    checks.push(Check::new(finding, false));
                }
            }
            Topic::Nodes => checks.extend(nodes::check(client, plan, self.is_new).await),
            Topic::PodSecurity => checks.extend(Box::pin(pod_security::check(client, plan)).await),
            Topic::Cni => {
                if plan.egress_cilium {
                    checks.push(cilium::check_gateway(client).await);
                } else {
                    checks.extend(Box::pin(cni::check(client, plan.egress_gateway)).await);
                }
            }
            Topic::ServiceCidrs => {
                if plan.egress_gateway && !plan.egress_cilium {
                    checks.extend(server::check_service_cidrs(client).await);
                }
            }
            Topic::Bgp => checks.extend(Box::pin(bgp::check(client, plan)).await),
            Topic::FloatingIps => checks.extend(Box::pin(floating::check(client, plan)).await),
        }

        checks
    }
}

fn require_all(findings: Vec<Finding>) -> Vec<Check> {
    findings.into_iter().map(Check::from).collect()
}
