//! Packed encodings of rows and their fields. Names that many rows share, such as pool names, are
//! interned.

use super::pack::{Pack, Packer, Unpacker, pack_enum, pack_struct};
use crate::Name;
use crate::command::Retention;
use crate::holder::{Holder, PodRef};
use crate::object::{PoolId, PoolKind, ReservationId, Source};
use crate::row::{
    BoundPod, ConfirmedRow, CoolingRow, GrantRow, OrdinalRow, RememberedRow, Retained,
    SetAsideReason,
};
use crate::stamp::Stamp;

pack_struct!(GrantRow {
    pool: plain,
    holder: plain,
    stamp: plain
});
pack_struct!(CoolingRow {
    since: plain,
    until: plain,
    strict: plain,
    former: plain,
    pool: plain
});
pack_struct!(RememberedRow {
    owner: plain,
    since: plain,
    was_confirmed: plain
});
pack_struct!(OrdinalRow {
    pod: plain,
    retained: plain,
    stamp: plain,
    left: plain
});

pack_struct!(BoundPod {
    pod: plain,
    pools: interned,
    source: plain
});
pack_struct!(PodRef {
    namespace: interned,
    name: plain,
    uid: plain,
    container_id: plain,
    interface: interned
});
pack_struct!(PoolId {
    kind: plain,
    name: interned
});
pack_struct!(Retained {
    until: plain,
    for_ms: plain
});
pack_struct!(Stamp {
    revision: plain,
    index: plain,
    at: plain
});

impl Pack for ReservationId {
    fn pack(&self, to: &mut Packer<'_>) {
        to.interned(&self.namespace);
        to.interned(self.encoded_name());
    }

    fn unpack(from: &mut Unpacker<'_>) -> ReservationId {
        let namespace: Name = from.take();
        let name: Name = from.take();
        ReservationId::from_encoded(namespace, name)
    }
}

pack_enum!(Holder {
    0 => Ordinal { id: plain, ordinal: plain, former: plain },
    1 => Named { name: plain, uid: plain, source: plain },
    2 => Pod { pod: plain, source: plain },
    3 => Egress { name: plain },
    4 => Observed { owner: plain },
});

pack_enum!(PoolKind {
    0 => IpPool,
    1 => ExternalIpPool,
});

pack_enum!(Retention {
    0 => Retain,
    1 => Release,
    2 => After(millis: plain),
});

pack_enum!(Source {
    0 => Kubernetes,
    1 => Manifests(name: interned),
    2 => Api,
});

pack_enum!(SetAsideReason {
    0 => CoolDown,
    1 => Retention,
    2 => Restore,
    3 => Record,
    4 => Import,
    5 => Conflict,
    6 => PoolChange,
    7 => InUse,
    8 => Unknown,
    9 => Quarantine,
    #[cfg(feature = "next-rules")]
    10 => Remark,
});

impl Pack for ConfirmedRow {
    fn pack(&self, _: &mut Packer<'_>) {}

    fn unpack(_: &mut Unpacker<'_>) -> ConfirmedRow {
        ConfirmedRow {}
    }
}
