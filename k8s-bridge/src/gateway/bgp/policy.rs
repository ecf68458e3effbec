//! Reads and validates a BGPPolicy. The CRD may be Antrea's, of any release, so nothing relies on
//! its schema.

use std::net::IpAddr;

use holdfast_gateway_core::BgpPeer;
use holdfast_k8s_objects::crds::bgp_policy::{BGP_PORT, KIND, RESTART_SECONDS};
use holdfast_k8s_objects::problem::{FieldProblem, to_truncated_json};
use holdfast_k8s_objects::{LabelSelector, ObjectRef};
use holdfast_k8s_translate as translate;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::{Labels, Selector};
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde::Deserialize;
use serde_json::Value;

/// Stands for a 4-byte ASN in 2-byte fields (RFC 6793), so no speaker may have it.
const AS_TRANS: u32 = 23_456;
/// The minimum hold time that BGP allows, and the default.
const HOLD_SECONDS: u32 = 3;

/// The valid parts of a BGPPolicy, and its errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// `creationTimestamp`, in seconds.
    pub created: i64,
    /// The Node selector. `None` if it is invalid.
    pub selector: Option<Selector>,
    pub local_asn: u32,
    /// The peers, without their passwords.
    pub peers: Vec<BgpPeer>,
    pub advertises_egress: bool,
    /// The invalid values. If there is any, `local_asn` and `peers` must not be used.
    pub problems: Vec<String>,
    /// The paths of the fields that request features which the speaker lacks.
    pub unsupported: Vec<String>,
}

impl Policy {
    pub fn from_object(object: &DynamicObject) -> Policy {
        let reference = ObjectRef {
            kind: KIND.into(),
            namespace: None,
            name: Name::from(object.name_any()),
        };
        let mut reader = Reader {
            reference,
            problems: Vec::new(),
            unsupported: Vec::new(),
        };

        let spec = &object.data["spec"];
        reader.record_unsupported("spec", spec, |field, value| match field {
            "nodeSelector" | "localASN" | "advertisements" | "bgpPeers" => true,
            // The API server fills in this default.
            "listenPort" => *value == BGP_PORT,
            _ => false,
        });
        reader.record_unsupported(
            "spec.advertisements",
            &spec["advertisements"],
            |field, _| field == "egress",
        );

        let selector = reader.read_selector(&spec["nodeSelector"]);
        let local_asn = reader.read_asn("spec.localASN", &spec["localASN"]);
        let mut peers = reader.read_peers(&spec["bgpPeers"]);
        // The API server defaults the TTL to 1, but an iBGP peer such as a route reflector may be
        // many hops away.
        peers
            .iter_mut()
            .filter(|it| it.asn == local_asn && it.ttl == 1)
            .for_each(|it| it.ttl = u8::MAX.into());

        Policy {
            created: object
                .metadata
                .creation_timestamp
                .as_ref()
                .map_or(0, |it| it.0.as_second()),
            selector,
            local_asn,
            peers,
            advertises_egress: spec["advertisements"]["egress"].is_object(),
            problems: reader.problems,
            unsupported: reader.unsupported,
        }
    }

    pub fn selects(&self, labels: &Labels) -> bool {
        self.selector
            .as_ref()
            .is_some_and(|selector| selector.matches(labels))
    }
}

struct Reader {
    reference: ObjectRef,
    problems: Vec<String>,
    unsupported: Vec<String>,
}

impl Reader {
    fn reject_field(&mut self, field: &str, value: &Value, allowed: &str) {
        let mut problem = FieldProblem::missing(&self.reference, field, allowed);
        if !value.is_null() {
            problem.value = to_truncated_json(value);
        }
        self.problems.push(problem.message());
    }

    fn record_unsupported(
        &mut self,
        at: &str,
        object: &Value,
        is_served: impl Fn(&str, &Value) -> bool,
    ) {
        let fields = object.as_object().into_iter().flatten();
        let others = fields.filter(|(field, value)| !value.is_null() && !is_served(field, value));
        self.unsupported
            .extend(others.map(|(field, _)| format!("{at}.{field}")));
    }

    fn read_selector(&mut self, value: &Value) -> Option<Selector> {
        let at = "spec.nodeSelector";
        let Ok(written) = LabelSelector::deserialize(value) else {
            self.reject_field(
                at,
                value,
                "a label selector whose keys, operators and values are strings",
            );
            return None;
        };
        let read = translate::parse_selector(self.reference.clone(), at, &written);
        read.map_err(|problems| {
            self.problems
                .extend(problems.iter().map(FieldProblem::message));
        })
        .ok()
    }

    /// Reads an integer from 1 to `max`. Returns 0 if the value is rejected.
    fn read_number(&mut self, field: &str, value: &Value, max: u32, default: Option<u32>) -> u32 {
        let read = if value.is_null() {
            default
        } else {
            value.as_u64().and_then(|it| u32::try_from(it).ok())
        };
        read.filter(|it| (1..=max).contains(it)).unwrap_or_else(|| {
            self.reject_field(field, value, &format!("an integer from 1 to {max}"));
            0
        })
    }

    fn read_asn(&mut self, field: &str, value: &Value) -> u32 {
        let asn = self.read_number(field, value, u32::MAX, None);
        if asn == AS_TRANS {
            self.reject_field(
                field,
                value,
                "any ASN but AS_TRANS, which is reserved (RFC 6793)",
            );
        }
        asn
    }

    fn read_peers(&mut self, list: &Value) -> Vec<BgpPeer> {
        let mut peers = Vec::<BgpPeer>::new();
        for (i, value) in list.as_array().into_iter().flatten().enumerate() {
            let at = format!("spec.bgpPeers[{i}]");
            let Some(peer) = self.read_peer(&at, value) else {
                continue;
            };
            match peers
                .iter()
                .find(|other| (other.address, other.port) == (peer.address, peer.port))
            {
                Some(same) if *same == peer => {}
                Some(_) => {
                    self.reject_field(
                        &format!("{at}.address"),
                        &value["address"],
                        "one peer per address and port",
                    );
                }
                None => peers.push(peer),
            }
        }
        peers
    }

    fn read_peer(&mut self, at: &str, peer: &Value) -> Option<BgpPeer> {
        let hold_seconds = u16::deserialize(&peer["holdTimeSeconds"])
            .map_or(0, u32::from)
            .max(HOLD_SECONDS);
        self.record_unsupported(at, peer, |field, value| match field {
            "address" | "port" | "asn" | "multihopTTL" => true,
            // The API server fills in this default.
            "gracefulRestartTimeSeconds" => *value == RESTART_SECONDS,
            "holdTimeSeconds" => *value == hold_seconds,
            "keepaliveTimeSeconds" => *value == hold_seconds / 3,
            "bfd" => value["enabled"].as_bool() == Some(false),
            _ => false,
        });

        let asn = self.read_asn(&format!("{at}.asn"), &peer["asn"]);
        let port = self.read_number(
            &format!("{at}.port"),
            &peer["port"],
            u16::MAX.into(),
            Some(BGP_PORT),
        );
        let ttl = self.read_number(
            &format!("{at}.multihopTTL"),
            &peer["multihopTTL"],
            u8::MAX.into(),
            Some(1),
        );

        let address = peer["address"]
            .as_str()
            .and_then(|text| text.parse::<IpAddr>().ok());
        let address = address
            .map(|it| it.to_canonical())
            .filter(|it| can_be_peer(*it));
        if address.is_none() {
            let allowed = "a unicast IPv4 or IPv6 address; IPv6 link-local peers are not supported";
            self.reject_field(&format!("{at}.address"), &peer["address"], allowed);
        }

        Some(BgpPeer {
            address: address?,
            port,
            asn,
            ttl,
            hold_seconds,
            password: None,
        })
    }
}

fn can_be_peer(address: IpAddr) -> bool {
    let is_ambiguous = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_ambiguous || address.is_unspecified() || address.is_multicast())
}
