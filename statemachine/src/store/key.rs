//! The sled keys of rows and history. Rows are sorted in [`Key`] order.

use crate::{Key, Revision};

/// The key of the store's metadata.
pub(crate) const META: &[u8] = &[0x00];
/// The key of the audit trail's head. The trail lies before the rows, where builds without it do
/// not look.
pub(crate) const TRAIL: u8 = 0x01;
/// The first bytes of the keys of the trail's queues, records and index: see `trail::record`.
pub(crate) const TRAIL_QUEUES: u8 = 0x02;
pub(crate) const TRAIL_RECORDS: u8 = 0x03;
pub(crate) const TRAIL_INDEX: u8 = 0x04;
/// The key of a row begins with `ROW` plus the tag of its kind.
const ROW: u8 = 0x10;
/// The lowest first byte of a row's key.
pub(crate) const ROWS: u8 = ROW;
/// Every row's key begins with a byte below this one.
pub(crate) const ROWS_END: u8 = CHANGES;
/// The key of a block of changes is this byte and the revision of the first change.
pub(crate) const CHANGES: u8 = 0x40;
/// The keys of the index begin with this byte: see `index`.
pub(crate) const INDEX: u8 = 0x41;

/// Appends the stored key of a row.
pub fn encode_key(key: &Key, bytes: &mut Vec<u8>) {
    bytes.push(ROW + key.tag());
    key.encode(bytes);
}

/// The row that a stored key names. `None` for bytes that [`encode_key`] does not write.
pub fn decode_key(bytes: &[u8]) -> Option<Key> {
    let (&tag, mut rest) = bytes.split_first()?;
    let key = Key::decode(tag.checked_sub(ROW)?, &mut rest)?;
    rest.is_empty().then_some(key)
}

/// The tag of the kind of row that a stored key names.
pub(super) fn row_kind_tag(key: &[u8]) -> Option<u8> {
    key.first()?.checked_sub(ROW)
}

/// The key of a block of changes, by the revision of the first.
pub(crate) fn changes_key(revision: Revision) -> [u8; 9] {
    let mut bytes = [CHANGES; 9];
    bytes[1..].copy_from_slice(&revision.to_be_bytes());
    bytes
}

/// The revision in the key of a block of changes, or of a part of it. `None` for any other key.
pub(crate) fn revision_in_key(key: &[u8]) -> Option<Revision> {
    match key.split_first()? {
        (&CHANGES, rest) => rest
            .first_chunk::<8>()
            .copied()
            .map(Revision::from_be_bytes),
        _ => None,
    }
}

/// The key of part `number` of a value, from 1 on. The first part, number 0, is under `key` itself.
/// No key is the beginning of another one, so the parts of a value lie right after its first one.
pub(crate) fn part_key(key: &[u8], number: u16) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(key.len() + 2);
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(&number.to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use std::net::IpAddr;

    use super::*;
    use crate::Name;
    use crate::address_user::{AddressUser, UserKind};
    use crate::attachment::AttachmentId;
    use crate::object::ReservationId;
    use crate::object::{PoolId, PoolKind};

    fn any_name() -> impl Strategy<Value = Name> {
        "[a\u{0}\u{1}é\u{ff}]{0,3}".prop_map(Name::from)
    }

    fn any_key() -> impl Strategy<Value = Key> {
        let pool = (
            prop_oneof![Just(PoolKind::IpPool), Just(PoolKind::ExternalIpPool)],
            any_name(),
        )
            .prop_map(|(kind, name)| PoolId { kind, name })
            .boxed();
        let set = (any_name(), any_name())
            .prop_map(|(namespace, name)| ReservationId::from_encoded(namespace, name))
            .boxed();
        let address = prop_oneof![
            any::<u32>().prop_map(|n| IpAddr::V4(n.into())),
            any::<u128>().prop_map(|n| IpAddr::V6(n.into()))
        ]
        .boxed();
        prop_oneof![
            Just(Key::Clock(())),
            Just(Key::Settings(())),
            pool.clone().prop_map(Key::Pool),
            pool.clone().prop_map(Key::PoolUse),
            pool.clone().prop_map(Key::Retired),
            pool.prop_map(Key::PoolWork),
            address.clone().prop_map(Key::Grant),
            address.clone().prop_map(Key::Cooling),
            set.clone().prop_map(Key::Reservation),
            (set, any::<u32>()).prop_map(Key::Ordinal),
            any_name().prop_map(Key::Egress),
            any_name().prop_map(Key::EgressRest),
            address.clone().prop_map(Key::Lost),
            address.clone().prop_map(Key::Identity),
            address.clone().prop_map(Key::Remembered),
            (
                prop::sample::select(&UserKind::ALL[..]),
                any_name(),
                any_name()
            )
                .prop_map(|(kind, namespace, name)| Key::NamedAddresses(
                    AddressUser::new(kind, namespace, name)
                )),
            address.prop_map(Key::Placement),
            any_name().prop_map(Key::Node),
            Just(Key::Adoption(())),
            any_name().prop_map(Key::Agent),
            Just(Key::Liveness(())),
            any_name().prop_map(Key::Session),
            Just(Key::Witnesses(())),
            any_name().prop_map(Key::Exclusion),
            any_name().prop_map(Key::NodeAddresses),
            any_name().prop_map(Key::EgressSpread),
            (any_name(), any_name(), any_name()).prop_map(|(node, container, interface)| {
                Key::Attachment(AttachmentId {
                    node,
                    container,
                    interface,
                })
            }),
        ]
    }

    fn bytes_of(key: &Key) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_key(key, &mut bytes);
        bytes
    }

    #[test]
    fn every_row_kind_is_in_the_key_range_loaded_at_startup() {
        for kind in crate::kinds::KINDS {
            assert!(
                (ROWS..ROWS_END).contains(&(ROW + kind.tag)),
                "{}",
                kind.name
            );
        }
    }

    proptest! {
        #[test]
        fn keys_round_trip_and_preserve_order(a in any_key(), b in any_key()) {
            let bytes_a = bytes_of(&a);
            let bytes_b = bytes_of(&b);
            prop_assert_eq!(decode_key(&bytes_a), Some(a.clone()));
            prop_assert_eq!(bytes_a.cmp(&bytes_b), a.cmp(&b));
            prop_assert!(a == b || !bytes_b.starts_with(&bytes_a), "one key begins another");
        }

        #[test]
        fn arbitrary_bytes_are_rejected_or_round_trip(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            if let Some(key) = decode_key(&bytes) {
                prop_assert_eq!(bytes_of(&key), bytes);
            }
        }
    }
}
