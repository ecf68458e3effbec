//! The bridge's configuration.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use holdfast_statemachine::adopt::Mode;

use super::data_volume::DataVolume;
use crate::gateway::GatewayView;

/// Options of the bridge.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether Holdfast manages the objects alone, or runs alongside Antrea.
    pub mode: Mode,
    /// How long a Node may be `NotReady` before the ledger treats it as not ready.
    pub node_grace: Duration,
    /// How long a returning Node must be `Ready` before the ledger treats it as ready.
    pub node_stable: Duration,
    /// The rate limit on all status writes together, in bytes per second. Within
    /// [`Options::STATUS_RATES`].
    pub status_rate: u64,
    /// Whether the writes that Pods wait for, and those of Reservations, are rate-limited in bytes
    /// per Namespace.
    pub pace_tenants: bool,
    /// How often the leader rechecks the mode's prerequisites, and scans for Warnings to repeat.
    /// Within [`Options::RECHECK_PERIODS`].
    pub recheck_period: Duration,
    /// The Egress gateway's view, if agents host egress IPs. That needs mode `standalone`.
    pub gateway: Option<Arc<GatewayView>>,
    /// The gateway's longest restart lease, with the margin for clock drift. Zero without a gateway.
    pub restart_lease: Duration,
    /// Whether the annotation `holdfast.dev/recorded-ips` is only read, and never written.
    pub has_read_only_records: bool,
    /// Whether IPs count as working although the CNI's settings say that it bypasses the gateway.
    pub ignores_cni_bypass: bool,
    /// The volume that this replica names in the Lease.
    pub volume: Option<Arc<DataVolume>>,
}

impl Options {
    /// The allowed rates. With the lowest, the largest status can be written every 2 minutes. The
    /// highest is more than an API server takes, so nothing is held back.
    pub const STATUS_RATES: RangeInclusive<u64> = 64 << 10..=1 << 30;
    /// The allowed periods. Each check takes a few requests and reads all reservations. A new
    /// leader looks back for Warnings only as far as the longest period.
    pub const RECHECK_PERIODS: RangeInclusive<Duration> =
        Duration::from_secs(1)..=Duration::from_mins(1);
}

impl Default for Options {
    fn default() -> Options {
        Options {
            mode: Mode::Standalone,
            node_grace: Duration::ZERO,
            node_stable: Duration::ZERO,
            // etcd keeps 5 to 10 minutes of writes: at most 300 MiB of its usual 2 GiB.
            status_rate: 512 << 10,
            pace_tenants: true,
            recheck_period: Duration::from_mins(1),
            gateway: None,
            restart_lease: Duration::ZERO,
            has_read_only_records: false,
            ignores_cni_bypass: false,
            volume: None,
        }
    }
}
