//! The condition `Steered` of an Egress, which shows the destinations and the balance that are in
//! effect.

use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::Millis;

use super::shape::Condition;

/// `None` for an Egress without these annotations. `rest` is the part of the Egress that the ledger
/// does not read.
pub fn steered(rest: &str, has_gateway: bool, at: Millis) -> Option<Condition> {
    let steering = Some(OpaqueFields::from_text(rest).steering).filter(|it| !it.is_default())?;
    let (reason, message) = if has_gateway {
        let ports = if steering.keeps_ports {
            "; source-ports=keep"
        } else {
            ""
        };
        (
            ConditionReason::IN_FORCE,
            format!(
                "applies to {}; balance={}{ports}",
                steering.describe_destinations(),
                steering.balance
            ),
        )
    } else {
        (
            ConditionReason::NO_GATEWAY,
            "destinations, balance and source-ports have no effect without the Egress gateway"
                .to_owned(),
        )
    };
    Some(Condition::new(
        ConditionType::Steered,
        has_gateway,
        at,
        reason,
        message,
    ))
}
