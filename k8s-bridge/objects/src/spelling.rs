//! Spelling suggestions ("did you mean") for unknown names.

use strsim::osa_distance;

/// The known name with the smallest case-insensitive edit distance to `name`; the first one wins a
/// tie. `None` if every name differs in more than a third of its letters.
pub fn closest_match<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // No known name is nearly so long, and comparing costs the product of the lengths.
    let name = Some(name).filter(|name| name.len() <= 128)?.to_lowercase();
    let distances = known.into_iter().filter_map(|known| {
        let distance = osa_distance(&name, &known.to_lowercase());
        let longest = name.len().max(known.len());
        (distance <= longest / 3).then_some((distance, known))
    });
    distances
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, known)| known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_close_name_is_suggested() {
        let known = [
            "egressIP",
            "egressIPs",
            "externalIPPool",
            "externalIPPools",
            "appliedTo",
            "cidr",
        ];
        for (name, expected) in [
            ("externalIpPool", Some("externalIPPool")),
            ("externalIpPools", Some("externalIPPools")),
            ("egressIp", Some("egressIP")),
            ("egresIPs", Some("egressIPs")),
            ("appliedTO", Some("appliedTo")),
            ("apliedTo", Some("appliedTo")),
            ("cdir", Some("cidr")),
            ("ip", None),
            ("", None),
            ("selector", None),
        ] {
            assert_eq!(closest_match(name, known), expected, "{name}");
        }
    }
}
