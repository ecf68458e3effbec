//! Reads the annotations of a CiliumEgressGatewayPolicy.

use std::net::IpAddr;

use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{CiliumPolicy, Kind, ObjectRef};
use holdfast_statemachine::{Name, address};

use super::annotations::{self, EGRESS_IP, EXTERNAL_IP_POOL};
use super::validation::Diagnostics;

/// The egress IP that a policy requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CiliumRequest {
    /// The ExternalIPPool.
    pub pool: Name,
    /// The IP, if an annotation chooses it.
    pub address: Option<IpAddr>,
}

/// Whether a policy has the pool annotation, valid or not, and no field that takes the place of
/// Holdfast's.
pub fn is_managed_policy(policy: &CiliumPolicy) -> bool {
    policy.metadata.annotations.contains_key(EXTERNAL_IP_POOL)
        && policy.spec.egress_gateway.interface.is_empty()
        && policy.spec.egress_gateways.is_empty()
}

/// Reads a policy's request. `None` if it has no pool annotation.
pub fn parse_cilium_request(
    policy: &CiliumPolicy,
) -> Result<Option<CiliumRequest>, Vec<FieldProblem>> {
    let name = policy.metadata.name.clone();
    let mut diagnostics = Diagnostics::new(ObjectRef {
        kind: Kind::CiliumPolicy.name().into(),
        namespace: None,
        name,
    });
    let request = check_policy(policy, &mut diagnostics);
    diagnostics.finish(Vec::new()).map(|_| request)
}

pub(super) fn check_policy(
    policy: &CiliumPolicy,
    diagnostics: &mut Diagnostics,
) -> Option<CiliumRequest> {
    let all = &policy.metadata.annotations;
    let field = |key| annotations::field_path("metadata", key);
    let Some(pool) = all.get(EXTERNAL_IP_POOL).map(|pool| pool.trim()) else {
        if all.contains_key(EGRESS_IP) {
            let text = format!(
                "{} has no effect without {EXTERNAL_IP_POOL}",
                field(EGRESS_IP)
            );
            diagnostics.warn(EventReason::AnnotationIgnored, text);
        }
        return None;
    };

    if !annotations::is_object_name(pool) {
        diagnostics.reject_field(
            field(EXTERNAL_IP_POOL),
            pool,
            "the name of one ExternalIPPool",
        );
    }
    let address = all.get(EGRESS_IP).and_then(|text| {
        address::parse(text.trim())
            .map_err(|bad| diagnostics.reject_field(field(EGRESS_IP), text, bad.to_string()))
            .ok()
    });

    let interface = &policy.spec.egress_gateway.interface;
    if !interface.is_empty() {
        let allowed =
            "no value, because Holdfast sets egressIP, and Cilium ignores a policy that has both";
        diagnostics.reject_field("spec.egressGateway.interface", interface, allowed);
    }
    if let count @ 1.. = policy.spec.egress_gateways.len() {
        let allowed = "no value, because Holdfast sets egressGateway, which Cilium ignores beside egressGateways";
        diagnostics.reject_field(
            "spec.egressGateways",
            &format!("a list of {count}"),
            allowed,
        );
    }

    Some(CiliumRequest {
        pool: pool.into(),
        address,
    })
}
