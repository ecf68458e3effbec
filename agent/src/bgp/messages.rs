//! Builds and parses the speaker's BGP messages. The netgauze crates implement the wire format.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use netgauze_bgp_pkt::BgpMessage;
use netgauze_bgp_pkt::capabilities::{
    BgpCapability, FourOctetAsCapability, GracefulRestartAddressFamily, GracefulRestartCapability,
    MultiProtocolExtensionsCapability,
};
use netgauze_bgp_pkt::iana::BgpMessageType;
use netgauze_bgp_pkt::nlri::{Ipv4Unicast, Ipv4UnicastAddress, Ipv6Unicast, Ipv6UnicastAddress};
use netgauze_bgp_pkt::notification::{BgpNotificationMessage, OpenMessageError};
use netgauze_bgp_pkt::open::{BgpOpenMessage, BgpOpenMessageParameter};
use netgauze_bgp_pkt::path_attribute::{
    As2PathSegment, As4Path, As4PathSegment, AsPath, AsPathSegmentType, LocalPreference, MpReach,
    MpUnreach, MultiExitDiscriminator, NextHop, Origin, PathAttribute, PathAttributeValue,
};
use netgauze_bgp_pkt::update::BgpUpdateMessage;
use netgauze_bgp_pkt::wire::deserializer::{
    BGP_MAX_MESSAGE_LENGTH, BGP_MIN_MESSAGE_LENGTH, BgpParsingContext,
};
use netgauze_iana::address_family::AddressType;
use netgauze_parse_utils::WritablePdu;
use netgauze_parse_utils::reader::SliceReader;
use netgauze_parse_utils::traits::ParseFromWithOneInput;

use super::error::Error;
use super::extended_open;
use super::peering::{HOLD_SECONDS_MIN, Peering};

/// The field has 12 bits.
const RESTART_SECONDS_MAX: u16 = 4095;
/// Stands for a 4-byte ASN where only 2 bytes fit (RFC 6793).
const AS_TRANS: u16 = 23_456;
/// The default `LOCAL_PREF` of routes learnt by eBGP.
const LOCAL_PREF: u32 = 100;
/// Some routers treat the two highest values as infinity.
const MED_MAX: u32 = u32::MAX - 2;

/// A message of a router, other than a NOTIFICATION.
pub enum Received {
    Open(BgpOpenMessage),
    KeepAlive,
    Update,
    RouteRefresh,
}

/// Takes the first message out of a buffer, if it is complete. A NOTIFICATION is an error.
pub fn take_message(buffer: &mut Vec<u8>) -> Result<Option<Received>, Error> {
    let Some(&[.., high, low, kind]) = buffer.first_chunk::<19>() else {
        return Ok(None);
    };
    let length = u16::from_be_bytes([high, low]);
    if !(BGP_MIN_MESSAGE_LENGTH..=BGP_MAX_MESSAGE_LENGTH).contains(&length) {
        return Err(Error::Length(length));
    }
    let Some(bytes) = buffer.get(..usize::from(length)) else {
        return Ok(None);
    };
    // The speaker learns no routes, so it skips UPDATEs unparsed: a parse error would end the
    // session.
    let received = if kind == BgpMessageType::Update as u8 {
        Received::Update
    } else if kind == BgpMessageType::Open as u8
        && let Some(open) = extended_open::parse(bytes, parse)?
    {
        Received::Open(open)
    } else {
        match parse(bytes)? {
            BgpMessage::Open(open) => Received::Open(open),
            BgpMessage::KeepAlive => Received::KeepAlive,
            BgpMessage::Update(_) => Received::Update,
            BgpMessage::RouteRefresh(_) => Received::RouteRefresh,
            BgpMessage::Notification(BgpNotificationMessage::OpenMessageError(
                OpenMessageError::UnacceptableHoldTime { .. },
            )) => return Err(Error::HoldTimeRefused),
            BgpMessage::Notification(notification) => {
                // The names of the code and the subcode, without the router's data.
                let text = format!("{notification:?}");
                return Err(Error::Notified(
                    text.split(' ')
                        .next()
                        .unwrap_or_default()
                        .replace('(', ", "),
                ));
            }
        }
    };
    buffer.drain(..usize::from(length));
    Ok(Some(received))
}

/// Skips the capabilities that it cannot read, as RFC 5492 asks.
pub fn parse(bytes: &[u8]) -> Result<BgpMessage, Error> {
    let mut context = BgpParsingContext::new(
        true,
        HashMap::new(),
        HashMap::new(),
        true,
        true,
        false,
        true,
    );
    Ok(BgpMessage::parse(
        &mut SliceReader::new(bytes),
        &mut context,
    )?)
}

pub fn write_message(buffer: &mut Vec<u8>, message: &BgpMessage) {
    message
        .write(buffer)
        .expect("the speaker's messages are short");
}

fn address_family(peering: &Peering) -> AddressType {
    if peering.address.is_ipv4() {
        AddressType::Ipv4Unicast
    } else {
        AddressType::Ipv6Unicast
    }
}

/// The OPEN that asks a router to keep the routes for `restart_time` after the connection is
/// closed.
pub fn build_open(peering: &Peering, has_restarted: bool, restart_time: Duration) -> BgpMessage {
    let seconds = u16::try_from(restart_time.as_secs())
        .unwrap_or(u16::MAX)
        .min(RESTART_SECONDS_MAX);
    // The kernel forwards without the agent. The End-of-RIB right after the OPEN removes stale
    // routes.
    let forwarding = [GracefulRestartAddressFamily::new(
        true,
        address_family(peering),
    )];
    let graceful_restart =
        GracefulRestartCapability::new(has_restarted, false, seconds, forwarding);
    let capabilities = BgpOpenMessageParameter::new_capabilities([
        BgpCapability::MultiProtocolExtensions(MultiProtocolExtensionsCapability::new(
            address_family(peering),
        )),
        BgpCapability::RouteRefresh,
        BgpCapability::FourOctetAs(FourOctetAsCapability::new(peering.local_asn)),
        BgpCapability::GracefulRestartCapability(graceful_restart),
    ]);
    let asn = u16::try_from(peering.local_asn).unwrap_or(AS_TRANS);
    BgpMessage::Open(BgpOpenMessage::new(
        asn,
        peering.hold_seconds,
        peering.router_id,
        [capabilities],
    ))
}

/// The capabilities in a router's OPEN.
#[derive(Clone, Copy, Default)]
pub struct Capabilities {
    pub four_octet_as: bool,
    pub graceful_restart: bool,
    /// How long the router keeps forwarding during its own restart. Zero if it is only a helper.
    pub restart_time: Duration,
}

/// Checks a router's OPEN.
pub fn validate_open(peering: &Peering, open: &BgpOpenMessage) -> Result<Capabilities, Error> {
    if open.my_asn4() != peering.asn {
        return Err(Error::PeerAsn {
            found: open.my_asn4(),
            expected: peering.asn,
        });
    }
    if open.hold_time() < HOLD_SECONDS_MIN {
        return Err(Error::HoldTime(open.hold_time()));
    }
    let mut offered = Capabilities::default();
    let mut families = Vec::new();
    for capability in open.capabilities() {
        match capability {
            BgpCapability::FourOctetAs(_) => offered.four_octet_as = true,
            BgpCapability::GracefulRestartCapability(restart) => {
                offered.graceful_restart = true;
                if restart
                    .address_families()
                    .iter()
                    .any(|it| it.address_type() == address_family(peering))
                {
                    offered.restart_time = Duration::from_secs(restart.time().into());
                }
            }
            BgpCapability::MultiProtocolExtensions(it) => families.push(it.address_type()),
            _ => {}
        }
    }
    if families.is_empty() {
        families.push(AddressType::Ipv4Unicast);
    }
    if !families.contains(&address_family(peering)) {
        return Err(Error::Family(if peering.address.is_ipv4() {
            "IPv4"
        } else {
            "IPv6"
        }));
    }
    Ok(offered)
}

/// The MED of a placement. Routers prefer the lower one, so it falls as the epoch rises.
///
/// It wraps around, because all later placements would tie if it stopped at zero. A move across the
/// wrap, once in four billion revisions, only waits until the stale route is gone.
pub fn med_for_epoch(epoch: u64) -> u32 {
    MED_MAX - u32::try_from(epoch % u64::from(MED_MAX)).expect("the remainder fits")
}

/// The UPDATE with the host route of an address. `None` unless that is unicast, and of the next
/// hop's family.
pub fn build_announcement(
    peering: &Peering,
    offered: Capabilities,
    next_hop: IpAddr,
    address: IpAddr,
    epoch: u64,
) -> Option<BgpMessage> {
    let asn = peering.local_asn;
    let is_internal = peering.local_asn == peering.asn;
    let long_path = || [As4PathSegment::new(AsPathSegmentType::AsSequence, [asn])];
    let mut values = vec![
        PathAttributeValue::Origin(Origin::IGP),
        PathAttributeValue::MultiExitDiscriminator(MultiExitDiscriminator::new(med_for_epoch(
            epoch,
        ))),
    ];

    if is_internal {
        values.push(PathAttributeValue::AsPath(AsPath::As4PathSegments(
            Box::default(),
        )));
        values.push(PathAttributeValue::LocalPreference(LocalPreference::new(
            LOCAL_PREF,
        )));
    } else if offered.four_octet_as {
        values.push(PathAttributeValue::AsPath(AsPath::as4_path_segments(
            long_path(),
        )));
    } else {
        let short = u16::try_from(asn).ok();
        let segment =
            As2PathSegment::new(AsPathSegmentType::AsSequence, [short.unwrap_or(AS_TRANS)]);
        values.push(PathAttributeValue::AsPath(AsPath::as2_path_segments([
            segment,
        ])));
        if short.is_none() {
            values.push(PathAttributeValue::As4Path(As4Path::new(long_path())));
        }
    }

    let mut reachable = Vec::new();
    match (next_hop, Nlri::from_address(address)?) {
        (IpAddr::V4(next_hop), Nlri::V4(nlri)) => {
            values.push(PathAttributeValue::NextHop(NextHop::new(next_hop)));
            reachable.push(nlri);
        }
        (IpAddr::V6(next_hop_global), Nlri::V6(nlri)) => {
            let reach = MpReach::Ipv6Unicast {
                next_hop_global,
                next_hop_local: None,
                nlri: Box::new([nlri]),
            };
            values.push(PathAttributeValue::MpReach(reach));
        }
        _ => return None,
    }

    // RFC 4271 asks for this order.
    values.sort_by_key(|value| value.path_attribute_type().map(u8::from).ok());
    Some(build_update(Vec::new(), values, reachable))
}

/// The UPDATE that withdraws the host route of an address. `None` unless that is unicast.
pub fn build_withdrawal(address: IpAddr) -> Option<BgpMessage> {
    Some(match Nlri::from_address(address)? {
        Nlri::V4(nlri) => build_update(vec![nlri], Vec::new(), Vec::new()),
        Nlri::V6(nlri) => build_ipv6_withdrawal(Box::new([nlri])),
    })
}

/// The UPDATE after which a router drops the stale routes of the previous session.
pub fn build_end_of_rib(peering: &Peering) -> BgpMessage {
    if peering.address.is_ipv4() {
        build_update(Vec::new(), Vec::new(), Vec::new())
    } else {
        build_ipv6_withdrawal(Box::default())
    }
}

fn build_ipv6_withdrawal(nlri: Box<[Ipv6UnicastAddress]>) -> BgpMessage {
    build_update(
        Vec::new(),
        vec![PathAttributeValue::MpUnreach(MpUnreach::Ipv6Unicast {
            nlri,
        })],
        Vec::new(),
    )
}

fn build_update(
    withdrawn: Vec<Ipv4UnicastAddress>,
    values: Vec<PathAttributeValue>,
    reachable: Vec<Ipv4UnicastAddress>,
) -> BgpMessage {
    let attribute = |value: PathAttributeValue| {
        let optional = value.can_be_optional() == Some(true);
        let transitive = value.can_be_transitive() == Some(true);
        PathAttribute::from(optional, transitive, false, false, value)
            .expect("the flags are those of the value")
    };
    let attributes: Vec<PathAttribute> = values.into_iter().map(attribute).collect();
    BgpMessage::Update(BgpUpdateMessage::new(withdrawn, attributes, reachable))
}

/// The prefix of a host route.
enum Nlri {
    V4(Ipv4UnicastAddress),
    V6(Ipv6UnicastAddress),
}

impl Nlri {
    fn from_address(address: IpAddr) -> Option<Nlri> {
        Some(match address {
            IpAddr::V4(four) => Nlri::V4(Ipv4UnicastAddress::new(
                None,
                Ipv4Unicast::from_net(four.into()).ok()?,
            )),
            IpAddr::V6(six) => Nlri::V6(Ipv6UnicastAddress::new(
                None,
                Ipv6Unicast::from_net(six.into()).ok()?,
            )),
        })
    }
}
