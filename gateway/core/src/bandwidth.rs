//! Reads an Egress's `spec.bandwidth`, and its destinations and balance annotations, from the
//! ledger.

use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::steering::Steering;
use holdfast_statemachine::Ledger;

/// The destinations and the balance that the ledger has accepted for an Egress.
pub fn steering(ledger: &Ledger, egress: &str) -> Steering {
    OpaqueFields::from_text(&ledger.tables().egress_rest(&egress.into())).steering
}

/// The rate of an Egress in bits per second, and its burst in bits. `None` if it has no limit, or a
/// rate of 0.
pub fn bandwidth(ledger: &Ledger, egress: &str) -> Option<(u64, u64)> {
    let limit = OpaqueFields::from_text(&ledger.tables().egress_rest(&egress.into())).bandwidth?;
    Some((
        parse_quantity(&limit.rate).filter(|rate| *rate > 0)?,
        parse_quantity(&limit.burst)?,
    ))
}

/// Parses a Kubernetes quantity, such as `10M`, `1.5Gi` or `1e6`, to the nearest `u64`. The
/// `kube_quantity` crate reads a suffix without a number as 0.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates, as it should"
)]
fn parse_quantity(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let suffix = &text[number.len()..];
    let decimal = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"]
        .into_iter()
        .zip((-3..).map(|n| 1000_f64.powi(n)));
    let binary = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]
        .into_iter()
        .zip((1..).map(|n| 1024_f64.powi(n)));
    let (_, factor) = decimal.chain(binary).find(|(name, _)| *name == suffix)?;
    Some((number.parse::<f64>().ok()? * factor).round() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_are_read_as_kubernetes_writes_them() {
        let texts = ["500", "1.1M", "1.5Ki", "+2E3", "3000m", "-1G", "99E"];
        assert_eq!(
            texts.map(parse_quantity),
            [500, 1_100_000, 1_536, 2_000, 3, 0, u64::MAX].map(Some)
        );
        assert_eq!(
            ["", "M", "1K", "10Mbps", "inf"].map(parse_quantity),
            [None; 5]
        );
    }
}
