//! IP address parsing (R2.11), IP families, address arithmetic and inclusive ranges.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// An address family. A pool has one; a dual-stack reservation draws from one pool of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Family {
    /// IPv4, 32 bits.
    V4,
    /// IPv6, 128 bits.
    V6,
}

impl Family {
    /// Both families, in the order in which they are searched and listed.
    pub const ALL: [Family; 2] = [Family::V4, Family::V6];

    /// The family of an address.
    pub fn of(address: IpAddr) -> Family {
        match address {
            IpAddr::V4(_) => Family::V4,
            IpAddr::V6(_) => Family::V6,
        }
    }

    /// Bits in an address of this family: 32 or 128.
    pub fn bits(self) -> u8 {
        match self {
            Family::V4 => 32,
            Family::V6 => 128,
        }
    }

    /// The address of this family with this number, or `None` for a number too large for IPv4.
    pub fn address(self, number: u128) -> Option<IpAddr> {
        match self {
            Family::V4 => u32::try_from(number)
                .ok()
                .map(|n| IpAddr::V4(Ipv4Addr::from(n))),
            Family::V6 => Some(IpAddr::V6(Ipv6Addr::from(number))),
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::V4 => "IPv4",
            Family::V6 => "IPv6",
        })
    }
}

/// An address parse error. Its message says what to write instead, and follows "is not allowed; expected ".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    /// The text is not an IP address.
    #[error("an IPv4 or IPv6 address")]
    NoAddress,
    /// The text contains whitespace.
    #[error("an IPv4 or IPv6 address, without spaces")]
    Spaces,
    /// The text has a prefix length.
    #[error("an address, without a prefix length: write {0}")]
    Prefix(IpAddr),
    /// The text has an IPv6 zone, which is meaningful only on one host.
    #[error("an IPv6 address, without a zone: write {0}")]
    Zone(Ipv6Addr),
    /// The text is an IPv4-mapped IPv6 address, which would not equal the intended IPv4 address.
    #[error("an IPv4 address that is not in IPv6 form: write {0}")]
    Mapped(Ipv4Addr),
}

/// Parses an address (R2.11). All external input goes through here, so a text means the same
/// wherever it appears.
pub fn parse(text: &str) -> Result<IpAddr, BadAddress> {
    match text.parse() {
        Ok(IpAddr::V6(v6)) => v6
            .to_ipv4_mapped()
            .map_or(Ok(IpAddr::V6(v6)), |v4| Err(BadAddress::Mapped(v4))),
        Ok(v4) => Ok(v4),
        Err(_) => Err(classify_parse_error(text)),
    }
}

fn classify_parse_error(text: &str) -> BadAddress {
    if text.contains(char::is_whitespace) {
        let without: String = text.split_whitespace().collect();
        return parse(&without).map_or_else(|bad| bad, |_| BadAddress::Spaces);
    }
    if let Some((address, _)) = text.split_once('/') {
        return parse(address).map_or(BadAddress::NoAddress, BadAddress::Prefix);
    }
    match text.split_once('%').map(|(address, _)| parse(address)) {
        Some(Ok(IpAddr::V6(address))) => BadAddress::Zone(address),
        _ => BadAddress::NoAddress,
    }
}

/// The address as a number.
pub fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(a) => u128::from(u32::from(a)),
        IpAddr::V6(a) => u128::from(a),
    }
}

/// The address `n` after this one, or `None` past the end of its family.
pub fn offset(address: IpAddr, n: u128) -> Option<IpAddr> {
    number(address)
        .checked_add(n)
        .and_then(|number| Family::of(address).address(number))
}

/// An inclusive, non-empty range of addresses of one family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    first: IpAddr,
    last: IpAddr,
}

impl Range {
    /// The range `first..=last`, or `None` if the families differ or it would be empty.
    pub fn new(first: IpAddr, last: IpAddr) -> Option<Range> {
        (Family::of(first) == Family::of(last) && first <= last).then_some(Range { first, last })
    }

    /// The lowest address.
    pub fn first(self) -> IpAddr {
        self.first
    }

    /// The highest address.
    pub fn last(self) -> IpAddr {
        self.last
    }

    /// The family of both ends.
    pub fn family(self) -> Family {
        Family::of(self.first)
    }

    /// The number of addresses. Saturates at `u128::MAX` for all of IPv6.
    pub fn len(self) -> u128 {
        (number(self.last) - number(self.first)).saturating_add(1)
    }

    /// Always `false`: a range holds at least one address.
    pub fn is_empty(self) -> bool {
        false
    }

    /// Whether the range contains the address.
    pub fn contains(self, address: IpAddr) -> bool {
        Family::of(address) == self.family() && self.first <= address && address <= self.last
    }

    /// The addresses common to both, if any.
    pub fn intersection(self, other: Range) -> Option<Range> {
        if self.family() != other.family() {
            return None;
        }
        Range::new(self.first.max(other.first), self.last.min(other.last))
    }

    /// This range without the addresses of `other`: nothing, one range or two, ascending.
    pub fn without(self, other: Range) -> Vec<Range> {
        let Some(cut) = self.intersection(other) else {
            return vec![self];
        };
        let family = self.family();
        let mut left = Vec::new();
        if cut.first > self.first {
            let before = family.address(number(cut.first) - 1);
            left.extend(before.and_then(|last| Range::new(self.first, last)));
        }
        if cut.last < self.last {
            let after = family.address(number(cut.last) + 1);
            left.extend(after.and_then(|first| Range::new(first, self.last)));
        }
        left
    }
}

impl Range {
    /// This range without the addresses of any of the others, ascending.
    pub fn without_all(self, others: &[Range]) -> Vec<Range> {
        others.iter().fold(vec![self], |left, other| {
            left.into_iter()
                .flat_map(|part| part.without(*other))
                .collect()
        })
    }
}

impl Range {
    /// The short display form: `10.2.2.100-104`, `fd00::64-68`, `10.2.2.250-10.2.3.4`, `10.2.2.7`.
    /// The end is abbreviated if only its last group differs from the start.
    pub fn brief(self) -> String {
        let first = self.first.to_string();
        let last = self.last.to_string();
        if first == last {
            return first;
        }
        let head = |text: &str| text.rfind(['.', ':']).map_or(0, |at| at + 1);
        let at = head(&first);
        let of_last = head(&last);
        if first[..at] == last[..of_last] && at < first.len() {
            format!("{first}-{}", &last[of_last..])
        } else {
            format!("{first}-{last}")
        }
    }
}

/// `10.0.0.2-10.0.0.9`, or just `10.0.0.2` for a range of one address.
impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            return write!(f, "{}", self.first);
        }
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// R2.11
    #[test]
    fn only_plain_ip_addresses_parse() {
        for text in [
            "10.0.0.1",
            "2001:db8::1",
            "2001:DB8:0::1",
            "::",
            "::10.0.0.1",
            "64:ff9b::10.0.0.1",
        ] {
            assert_eq!(
                parse(text).map(|address| address.to_string()),
                Ok(text.parse::<IpAddr>().expect(text).to_string())
            );
        }
        for (text, why) in [
            ("", "an IPv4 or IPv6 address"),
            ("10.0.0.256", "an IPv4 or IPv6 address"),
            ("10.0.0.01", "an IPv4 or IPv6 address"),
            ("10.0.0.1:80", "an IPv4 or IPv6 address"),
            ("[2001:db8::1]", "an IPv4 or IPv6 address"),
            ("web", "an IPv4 or IPv6 address"),
            ("a/b", "an IPv4 or IPv6 address"),
            (" ", "an IPv4 or IPv6 address"),
            (" 10.0.0.1", "an IPv4 or IPv6 address, without spaces"),
            ("10.0.0.1\n", "an IPv4 or IPv6 address, without spaces"),
            ("10.0. 0.1", "an IPv4 or IPv6 address, without spaces"),
            (
                "10.0.0.1/24",
                "an address, without a prefix length: write 10.0.0.1",
            ),
            (
                "fe80::1%eth0",
                "an IPv6 address, without a zone: write fe80::1",
            ),
            ("10.0.0.1%eth0", "an IPv4 or IPv6 address"),
            (
                "::ffff:10.0.0.1",
                "an IPv4 address that is not in IPv6 form: write 10.0.0.1",
            ),
            (
                "::FFFF:a00:1",
                "an IPv4 address that is not in IPv6 form: write 10.0.0.1",
            ),
            (
                " ::ffff:10.0.0.1",
                "an IPv4 address that is not in IPv6 form: write 10.0.0.1",
            ),
        ] {
            assert_eq!(
                parse(text).map_err(|bad| bad.to_string()),
                Err(why.to_owned()),
                "{text:?}"
            );
        }
    }

    #[test]
    fn a_single_address_range_displays_as_the_address() {
        let range = |last| {
            Range::new([10, 0, 0, 2].into(), [10, 0, 0, last].into())
                .expect("ordered")
                .to_string()
        };
        assert_eq!(
            (range(2), range(9)),
            ("10.0.0.2".to_owned(), "10.0.0.2-10.0.0.9".to_owned())
        );
    }

    #[test]
    fn a_brief_range_repeats_only_what_differs() {
        let brief = |first: &str, last: &str| {
            let parse = |text: &str| text.parse().expect("an address");
            Range::new(parse(first), parse(last))
                .expect("a range")
                .brief()
        };
        assert_eq!(brief("10.2.2.100", "10.2.2.104"), "10.2.2.100-104");
        assert_eq!(brief("10.2.2.250", "10.2.3.4"), "10.2.2.250-10.2.3.4");
        assert_eq!(brief("10.2.2.7", "10.2.2.7"), "10.2.2.7");
        assert_eq!(brief("fd00::64", "fd00::68"), "fd00::64-68");
        assert_eq!(brief("fd00::", "fd00::3"), "fd00::-fd00::3");
    }
}
