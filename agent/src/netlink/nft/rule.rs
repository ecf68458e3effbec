//! A builder for rules, in the terms of nft(8). Each match loads a field into the first register
//! and compares it there.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use netlink_packet_core::{DefaultNla, Emitable};
use netlink_packet_netfilter::nftables::{
    Bitwise, Cmp, DataAttribute, ExpressionAttribute, Expressions, Immediate, ListAttribute,
    Lookup, Meta, MetaKey, Operator, Payload, Register, Verdict, VerdictAttribute,
};

use crate::netlink::ip::{Family, Mac, octets};
use crate::netlink::socket::{attribute, nested_attribute};

pub(super) const NFTA_RULE_EXPRESSIONS: u16 = 4;
const REGISTER: Register = Register::Reg1;
/// [`REGISTER`] as a plain number.
const NFT_REG_1: u32 = 1;
/// The first 32-bit register. A concatenation continues in the following ones.
const NFT_REG32_00: u32 = 8;
const NFT_LOOKUP_F_INV: u32 = 1;
const NFT_DYNSET_OP_UPDATE: u32 = 1;
const NFT_DYNSET_OP_DELETE: u32 = 2;

/// A packet field or conntrack key that a rule can load.
#[derive(Clone, Copy)]
pub enum Field {
    Meta(MetaKey),
    /// An offset and a length in bytes, from the start of the network header.
    Network(u32, u32),
    /// An offset and a length in bytes, from the start of the transport header.
    Transport(u32, u32),
    /// `ip saddr` and `ip daddr`, or those of IPv6.
    Source,
    Destination,
    /// `ct original ip saddr`: the connection's initiator.
    OriginalSource,
    /// `ct original ip daddr`: the destination before DNAT.
    OriginalDestination,
    /// `ct reply ip daddr`: the source that the other end sees.
    ReplyDestination,
    /// `ct reply ip saddr`: the destination after DNAT.
    ReplySource,
    /// `ip saddr . ip daddr . th dport`.
    Flow,
    /// A UDP tuple: the server's IP, the egress IP, the server's port and the source port.
    Tuple(Carrier),
    /// Its first two parts.
    TupleIps(Carrier),
    /// `ip saddr . iifgroup` and `ip daddr . oifgroup`.
    SourceAndGroup,
    DestinationAndGroup,
    /// `ct state`, `ct status` and `ct direction`.
    State,
    Status,
    Direction,
    /// `fib daddr type`.
    DestinationType,
    /// `ct id ^ NUMBER`.
    ConnectionId(u32),
    /// A constant value.
    Constant(u32),
    ConstantIp(IpAddr),
}

/// Where a packet has a UDP tuple.
#[derive(Clone, Copy)]
pub enum Carrier {
    /// In the headers of a datagram from the server.
    Reply,
    /// In those of a datagram to the server, after SNAT.
    Request,
    /// At this offset from the start of the transport header.
    Payload(u32),
}

impl Carrier {
    /// The base, the offset and the length of each part.
    fn locate_parts(self, family: Family) -> [(u32, u32, u32); 4] {
        let length = family.address_len();
        let source = (1, family.pick(12, 8), length);
        let destination = (1, family.pick(16, 24), length);

        match self {
            Carrier::Reply => [source, destination, (2, 0, 2), (2, 2, 2)],
            Carrier::Request => [destination, source, (2, 2, 2), (2, 0, 2)],
            Carrier::Payload(at) => [
                (2, at, length),
                (2, at + length, length),
                (2, at + 2 * length, 2),
                (2, at + 2 * length + 2, 2),
            ],
        }
    }
}

#[derive(Clone, Default)]
pub struct Rule {
    family: Option<Family>,
    /// Encoded as netlink attributes. Each pass builds all rules, and as the netlink crate's types
    /// they would be most of the agent's heap.
    pub(super) expressions: Vec<u8>,
    /// The sets in which it must find a key to match.
    pub(super) required_sets: Vec<String>,
}

/// To the kernel, 0 means for ever.
pub(super) fn timeout_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(0).max(10)
}

/// Each set of addresses exists once for each family.
pub(super) fn family_set_name(name: &str, family: Family) -> String {
    format!("{name}{}", family.pick(4, 6))
}

pub(super) fn verdict_data(code: Verdict, chain: Option<&str>) -> DataAttribute {
    let chain = chain.map(|chain| VerdictAttribute::Chain(chain.to_owned()));
    DataAttribute::Verdict(
        [VerdictAttribute::Code(code)]
            .into_iter()
            .chain(chain)
            .collect(),
    )
}

fn u32_attribute(kind: u16, value: u32) -> DefaultNla {
    attribute(kind, value.to_be_bytes())
}

impl Rule {
    pub fn any() -> Rule {
        Rule::default()
    }

    /// A rule for the packets of one family, which uses that family's fields and sets.
    pub fn ip(family: Family) -> Rule {
        Rule::ether_type(family, family.pick(0x0800, 0x86dd))
    }

    /// Like [`Rule::ip`], for a rule that first loads an address from conntrack, which fails for
    /// the other family.
    pub fn connection(family: Family) -> Rule {
        Rule {
            family: Some(family),
            ..Rule::default()
        }
    }

    pub fn arp() -> Rule {
        Rule::ether_type(Family::V4, 0x0806)
    }

    fn ether_type(family: Family, ether_type: u16) -> Rule {
        let rule = Rule::connection(family);
        rule.equals(
            Field::Meta(MetaKey::EtherTypeProtocol),
            ether_type.to_be_bytes(),
        )
    }

    pub fn equals(self, field: Field, value: impl Into<Vec<u8>>) -> Rule {
        self.load(field).compare(Operator::Equal, value)
    }

    pub fn not_equals(self, field: Field, value: impl Into<Vec<u8>>) -> Rule {
        self.load(field).compare(Operator::NotEqual, value)
    }

    /// `th sport FIRST-LAST`.
    pub fn has_source_port(self, ports: &RangeInclusive<u16>) -> Rule {
        let rule = self
            .load(Field::Transport(0, 2))
            .compare(Operator::GreatherThanEqual, ports.start().to_be_bytes());
        rule.compare(Operator::LessThanEqual, ports.end().to_be_bytes())
    }

    pub fn has_none_of<const N: usize>(self, field: Field, bits: [u8; N]) -> Rule {
        self.load(field)
            .bitwise(bits, [0; N])
            .compare(Operator::Equal, [0; N])
    }

    pub fn has_any_of<const N: usize>(self, field: Field, bits: [u8; N]) -> Rule {
        self.load(field)
            .bitwise(bits, [0; N])
            .compare(Operator::NotEqual, [0; N])
    }

    /// `FIELD & MASK == VALUE`.
    pub fn has_bits(self, field: Field, mask: u32, value: u32) -> Rule {
        self.load(field)
            .bitwise(mask.to_ne_bytes(), [0; 4])
            .compare(Operator::Equal, value.to_ne_bytes())
    }

    pub fn in_set(self, field: Field, set: &str) -> Rule {
        self.load(field).look_up(set, Lookup::Flags(0))
    }

    pub fn not_in_set(self, field: Field, set: &str) -> Rule {
        self.load(field)
            .look_up(set, Lookup::Flags(NFT_LOOKUP_F_INV))
    }

    /// `update @SET { FIELD timeout TIME }`. The kernel does this without a transaction.
    pub fn add_to_set(self, field: Field, set: &str, timeout: Option<Duration>) -> Rule {
        let timeout = timeout.map(|time| attribute(6, timeout_millis(time).to_be_bytes()));
        self.load(field).dynset(NFT_DYNSET_OP_UPDATE, set, timeout)
    }

    /// `update @SET { FIELD timeout TIME limit rate over RATE/hour burst BURST packets }`: a token
    /// bucket for each key.
    pub fn exceeds_meter(self, field: Field, set: &str, per_hour: u32, burst: u32) -> Rule {
        let rate = attribute(1, u64::from(per_hour).to_be_bytes());
        let hour = attribute(2, 3_600u64.to_be_bytes());
        // The last two mean "packets" and "over".
        let limit = nested_attribute(
            2,
            &[
                rate,
                hour,
                u32_attribute(3, burst),
                u32_attribute(4, 0),
                u32_attribute(5, 1),
            ],
        );
        // An element expires once its bucket is full again.
        let timeout = timeout_millis(Duration::from_hours(1) * burst / per_hour);
        let options = [
            attribute(6, timeout.to_be_bytes()),
            nested_attribute(7, &[attribute(1, "limit\0"), limit]),
        ];
        self.load(field).dynset(NFT_DYNSET_OP_UPDATE, set, options)
    }

    /// `delete @SET { FIELD }`.
    pub fn delete_from_set(self, field: Field, set: &str) -> Rule {
        self.load(field).dynset(NFT_DYNSET_OP_DELETE, set, None)
    }

    /// `socket transparent <= 1`, which holds for any socket, including one that listens.
    pub fn has_socket(self) -> Rule {
        self.push_raw(
            "socket",
            vec![u32_attribute(1, 0), u32_attribute(2, NFT_REG_1)],
        )
        .compare(Operator::LessThanEqual, [1])
    }

    pub fn l4proto(self, protocol: u8) -> Rule {
        self.equals(Field::Meta(MetaKey::L4Proto), [protocol])
    }

    pub fn iifname(self, name: &str) -> Rule {
        self.equals(Field::Meta(MetaKey::Iifname), format!("{name}\0"))
    }

    pub fn oifname(self, name: &str) -> Rule {
        self.equals(Field::Meta(MetaKey::Oifname), format!("{name}\0"))
    }

    /// `meta iifkind KIND`.
    pub fn iifkind(self, kind: &str) -> Rule {
        self.equals(Field::Meta(MetaKey::Iifkind), format!("{kind}\0"))
    }

    pub fn iif(self, index: u32) -> Rule {
        self.equals(Field::Meta(MetaKey::Iif), index.to_ne_bytes())
    }

    pub fn oif(self, index: u32) -> Rule {
        self.equals(Field::Meta(MetaKey::Oif), index.to_ne_bytes())
    }

    pub fn has_mark(self, mask: u32, value: u32) -> Rule {
        self.has_bits(Field::Meta(MetaKey::Mark), mask, value)
    }

    pub fn has_other_mark(self, mask: u32, value: u32) -> Rule {
        let masked = self
            .load(Field::Meta(MetaKey::Mark))
            .bitwise(mask.to_ne_bytes(), [0; 4]);
        masked.compare(Operator::NotEqual, value.to_ne_bytes())
    }

    pub fn set_mark(self, mask: u32, value: u32) -> Rule {
        self.load(Field::Meta(MetaKey::Mark))
            .bitwise((!mask).to_ne_bytes(), value.to_ne_bytes())
            .store_meta(MetaKey::Mark)
    }

    pub fn has_priority(self, priority: u32) -> Rule {
        self.equals(Field::Meta(MetaKey::Priority), priority.to_ne_bytes())
    }

    /// `meta priority set PRIORITY`.
    pub fn set_priority(self, priority: u32) -> Rule {
        self.immediate(
            REGISTER,
            DataAttribute::Value(priority.to_ne_bytes().into()),
        )
        .store_meta(MetaKey::Priority)
    }

    /// `meta pkttype host`.
    pub fn for_host(self) -> Rule {
        self.equals(Field::Meta(MetaKey::PacketType), [0])
    }

    /// `meta pkttype set host`.
    pub fn set_pkttype_host(self) -> Rule {
        self.immediate(REGISTER, DataAttribute::Value(vec![0]))
            .store_meta(MetaKey::PacketType)
    }

    /// `ether daddr set FIELD map @MAP`.
    pub fn set_destination_mac(self, field: Field, map: &str) -> Rule {
        self.load(field)
            .look_up(map, Lookup::DestinationRegister(REGISTER))
            .store_destination_mac()
    }

    /// `ether daddr set MAC`.
    pub fn set_ether_daddr(self, mac: Mac) -> Rule {
        self.immediate(REGISTER, DataAttribute::Value(mac.into()))
            .store_destination_mac()
    }

    /// `ip saddr set ADDRESS`, for ICMP. Only the checksum of IPv6's ICMP covers the address.
    pub fn set_icmp_source(self, address: IpAddr) -> Rule {
        let family = self.family();
        // The base, offset, length and register; and the checksum's type and offset, or its flag
        // "pseudo-header".
        let mut store = vec![
            u32_attribute(2, 1),
            u32_attribute(3, family.pick(12, 8)),
            u32_attribute(4, family.address_len()),
            u32_attribute(5, NFT_REG_1),
        ];
        store.extend(family.pick(
            vec![u32_attribute(6, 1), u32_attribute(7, 10)],
            vec![u32_attribute(8, 1)],
        ));
        self.immediate(REGISTER, DataAttribute::Value(octets(address)))
            .push_raw("payload", store)
    }

    /// `tcp option maxseg size set SIZE`, which never raises it.
    pub fn clamp_mss(self, size: u16) -> Rule {
        // The option's type, the offset and length in it, "an option of TCP", and the register.
        let option = vec![
            attribute(2, [2]),
            u32_attribute(3, 2),
            u32_attribute(4, 2),
            u32_attribute(6, 1),
            u32_attribute(7, NFT_REG_1),
        ];
        self.immediate(REGISTER, DataAttribute::Value(size.to_be_bytes().into()))
            .push_raw("exthdr", option)
    }

    /// `snat to ADDRESS:PORTS`.
    pub fn snat(self, address: IpAddr, ports: Option<&RangeInclusive<u16>>) -> Rule {
        self.snat_with_flags(address, ports, None)
    }

    /// `snat to ADDRESS:PORTS fully-random`. It changes a port even if that is in the range.
    pub fn snat_randomly(self, address: IpAddr, ports: &RangeInclusive<u16>) -> Rule {
        // `NF_NAT_RANGE_MAP_IPS`, `_PROTO_SPECIFIED` and `_PROTO_RANDOM_FULLY`.
        self.snat_with_flags(address, Some(ports), Some(0x1 | 0x2 | 0x10))
    }

    fn snat_with_flags(
        self,
        address: IpAddr,
        ports: Option<&RangeInclusive<u16>>,
        flags: Option<u32>,
    ) -> Rule {
        // The type, the family, and the registers of the address and of the two ports.
        let mut nat = vec![
            u32_attribute(1, 0),
            u32_attribute(2, self.family().pick(2, 10)),
            u32_attribute(3, NFT_REG_1),
        ];
        let mut rule = self.immediate(REGISTER, DataAttribute::Value(octets(address)));
        if let Some(ports) = ports {
            nat.extend([u32_attribute(5, 2), u32_attribute(6, 3)]);
            for (register, port) in [
                (Register::Reg2, ports.start()),
                (Register::Reg3, ports.end()),
            ] {
                rule = rule.immediate(register, DataAttribute::Value(port.to_be_bytes().into()));
            }
        }
        nat.extend(flags.map(|flags| u32_attribute(7, flags)));
        rule.push_raw("nat", nat)
    }

    /// `snat to ip saddr map @MAP`, for a map of the kind `ToPorts`.
    pub fn snat_by_map(self, map: &str) -> Rule {
        // The data are the first address and port, and then the last ones.
        let words = self.family().address_len() / 4;
        let nat = vec![
            u32_attribute(1, 0),
            u32_attribute(2, self.family().pick(2, 10)),
            u32_attribute(3, NFT_REG_1),
            u32_attribute(4, NFT_REG32_00 + words + 1),
            u32_attribute(5, NFT_REG32_00 + words),
            u32_attribute(6, NFT_REG32_00 + 2 * words + 1),
        ];
        self.load(Field::Source)
            .look_up(map, Lookup::DestinationRegister(REGISTER))
            .push_raw("nat", nat)
    }

    /// `dnat to ip daddr map @MAP`.
    pub fn dnat_by_map(self, map: &str) -> Rule {
        let nat = vec![
            u32_attribute(1, 1),
            u32_attribute(2, self.family().pick(2, 10)),
            u32_attribute(3, NFT_REG_1),
        ];
        self.load(Field::Destination)
            .look_up(map, Lookup::DestinationRegister(REGISTER))
            .push_raw("nat", nat)
    }

    pub fn reject_with_tcp_reset(self) -> Rule {
        self.push_raw("reject", vec![u32_attribute(1, 1)])
    }

    /// `limit rate over RATE bytes/second burst BURST bytes`.
    pub fn exceeds_rate(self, rate: u64, burst: u32) -> Rule {
        let rate = attribute(1, rate.to_be_bytes());
        let second = attribute(2, 1u64.to_be_bytes());
        // The last two mean "bytes" and "over".
        self.push_raw(
            "limit",
            vec![
                rate,
                second,
                u32_attribute(3, burst),
                u32_attribute(4, 1),
                u32_attribute(5, 1),
            ],
        )
    }

    pub fn counter(self) -> Rule {
        self.push_raw("counter", Vec::new())
    }

    pub fn notrack(self) -> Rule {
        self.push_raw("notrack", Vec::new())
    }

    pub fn vmap(self, field: Field, map: &str) -> Rule {
        self.load(field)
            .look_up(map, Lookup::DestinationRegister(Register::Verdict))
    }

    pub fn accept(self) -> Rule {
        self.immediate(Register::Verdict, verdict_data(Verdict::Other(1), None))
    }

    pub fn discard(self) -> Rule {
        self.immediate(Register::Verdict, verdict_data(Verdict::Other(0), None))
    }

    pub fn goto(self, chain: &str) -> Rule {
        self.immediate(Register::Verdict, verdict_data(Verdict::Goto, Some(chain)))
    }

    pub fn return_to_caller(self) -> Rule {
        self.immediate(Register::Verdict, verdict_data(Verdict::Return, None))
    }

    pub fn jump(self, chain: &str) -> Rule {
        self.immediate(Register::Verdict, verdict_data(Verdict::Jump, Some(chain)))
    }

    /// The rule's comment in the kernel. Rules are compared by it, because the kernel dumps them in
    /// another form.
    pub(super) fn digest(&self) -> String {
        format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&self.expressions))
    }

    fn family(&self) -> Family {
        self.family
            .expect("a rule that reads addresses is of a family")
    }

    fn load(self, field: Field) -> Rule {
        let payload = |base, offset, length| load_payload(REGISTER, base, offset, length);
        // The register, a key of `enum nft_ct_keys`, and the direction.
        let ct = |key, direction: Option<u8>| {
            let attributes = [u32_attribute(1, NFT_REG_1), u32_attribute(2, key)].into_iter();
            raw_expression(
                "ct",
                attributes
                    .chain(direction.map(|it| attribute(3, [it])))
                    .collect(),
            )
        };

        let load = match field {
            Field::Meta(key) => {
                Expressions::Meta(vec![Meta::Key(key), Meta::DestinationRegister(REGISTER)])
            }
            Field::Network(offset, length) => payload(1, offset, length),
            Field::Transport(offset, length) => payload(2, offset, length),
            Field::Source => payload(1, self.family().pick(12, 8), self.family().address_len()),
            Field::Destination => {
                payload(1, self.family().pick(16, 24), self.family().address_len())
            }
            Field::OriginalSource => ct(self.family().pick(19, 21), Some(0)),
            Field::OriginalDestination => ct(self.family().pick(20, 22), Some(0)),
            Field::ReplyDestination => ct(self.family().pick(20, 22), Some(1)),
            Field::ReplySource => ct(self.family().pick(19, 21), Some(1)),
            Field::Flow => {
                let [server, client, port, _] = Carrier::Request.locate_parts(self.family());
                return self.load_concatenation(&[client, server, port]);
            }
            Field::Tuple(carrier) => {
                let parts = carrier.locate_parts(self.family());
                return self.load_concatenation(&parts);
            }
            Field::TupleIps(carrier) => {
                let parts = carrier.locate_parts(self.family());
                return self.load_concatenation(&parts[..2]);
            }
            Field::SourceAndGroup => return self.load_with_group(Field::Source, MetaKey::Iifgroup),
            Field::DestinationAndGroup => {
                return self.load_with_group(Field::Destination, MetaKey::Oifgroup);
            }
            Field::State => ct(0, None),
            Field::Status => ct(2, None),
            Field::ConnectionId(other) => {
                return self
                    .push(ct(23, None))
                    .bitwise([0xff; 4], other.to_be_bytes());
            }
            // nft(8) could not list a rule that looks up an immediate.
            Field::Constant(value) => {
                return self
                    .load(Field::Meta(MetaKey::Mark))
                    .bitwise([0; 4], value.to_ne_bytes());
            }
            Field::ConstantIp(IpAddr::V4(ip)) => {
                return self.load(Field::Source).bitwise([0; 4], ip.octets());
            }
            Field::ConstantIp(IpAddr::V6(ip)) => {
                return self.load(Field::Source).bitwise([0; 16], ip.octets());
            }
            Field::Direction => ct(1, None),
            // The register, "the type", and "of the destination".
            Field::DestinationType => raw_expression(
                "fib",
                vec![
                    u32_attribute(1, NFT_REG_1),
                    u32_attribute(2, 3),
                    u32_attribute(3, 2),
                ],
            ),
        };
        self.push(load)
    }

    /// Each part begins in a register of its own.
    fn load_concatenation(mut self, parts: &[(u32, u32, u32)]) -> Rule {
        let mut used = 0;
        for &(base, offset, length) in parts {
            let register = if used == 0 {
                REGISTER
            } else {
                Register::from(NFT_REG32_00 + used)
            };
            self = self.push(load_payload(register, base, offset, length));
            used += length.div_ceil(4);
        }
        self
    }

    fn load_with_group(self, address: Field, group: MetaKey) -> Rule {
        let register = Register::from(NFT_REG32_00 + self.family().address_len() / 4);
        self.load(address).push(Expressions::Meta(vec![
            Meta::Key(group),
            Meta::DestinationRegister(register),
        ]))
    }

    fn compare(self, operator: Operator, value: impl Into<Vec<u8>>) -> Rule {
        let data = Cmp::Data(DataAttribute::Value(value.into()));
        self.push(Expressions::Cmp(vec![
            Cmp::SourceRegister(REGISTER),
            Cmp::Op(operator),
            data,
        ]))
    }

    fn bitwise<const N: usize>(self, and: [u8; N], xor: [u8; N]) -> Rule {
        self.push(Expressions::Bitwise(vec![
            Bitwise::SourceRegister(REGISTER),
            Bitwise::DestinationRegister(REGISTER),
            Bitwise::Length(u32::try_from(N).expect("fits a register")),
            Bitwise::Mask(DataAttribute::Value(and.into())),
            Bitwise::Xor(DataAttribute::Value(xor.into())),
        ]))
    }

    fn set_name(&self, set: &str) -> String {
        self.family
            .map_or_else(|| set.to_owned(), |family| family_set_name(set, family))
    }

    fn look_up(mut self, set: &str, how: Lookup) -> Rule {
        let set = self.set_name(set);
        if how != Lookup::Flags(NFT_LOOKUP_F_INV) {
            self.required_sets.push(set.clone());
        }

        self.push(Expressions::Lookup(vec![
            Lookup::Set(set),
            Lookup::SourceRegister(REGISTER),
            how,
        ]))
    }

    fn dynset(
        self,
        operation: u32,
        set: &str,
        options: impl IntoIterator<Item = DefaultNla>,
    ) -> Rule {
        let attributes = [
            attribute(1, self.set_name(set) + "\0"),
            u32_attribute(3, operation),
            u32_attribute(4, NFT_REG_1),
        ];
        self.push_raw("dynset", attributes.into_iter().chain(options).collect())
    }

    fn store_meta(self, key: MetaKey) -> Rule {
        self.push(Expressions::Meta(vec![
            Meta::Key(key),
            Meta::SourceRegister(REGISTER),
        ]))
    }

    fn store_destination_mac(self) -> Rule {
        let store = vec![
            Payload::SourceRegister(REGISTER),
            Payload::Base(0),
            Payload::Offset(0),
            Payload::Len(6),
        ];
        self.push(Expressions::Payload(store))
    }

    fn immediate(self, register: Register, data: DataAttribute) -> Rule {
        self.push(Expressions::Immediate(vec![
            Immediate::DestinationRegister(register),
            Immediate::Data(data),
        ]))
    }

    fn push_raw(self, name: &str, attributes: Vec<DefaultNla>) -> Rule {
        self.push(raw_expression(name, attributes))
    }

    fn push(mut self, expression: Expressions) -> Rule {
        let element: ListAttribute<ExpressionAttribute> = expression.into();
        let start = self.expressions.len();

        self.expressions.resize(start + element.buffer_len(), 0);
        element.emit(&mut self.expressions[start..]);
        self
    }
}

fn load_payload(register: Register, base: u32, offset: u32, length: u32) -> Expressions {
    Expressions::Payload(vec![
        Payload::DestinationRegister(register),
        Payload::Base(base),
        Payload::Offset(offset),
        Payload::Len(length),
    ])
}

/// An expression that the netlink crate has no type for.
fn raw_expression(name: &str, attributes: Vec<DefaultNla>) -> Expressions {
    Expressions::Other {
        expression_type: name.to_owned(),
        attributes,
    }
}
