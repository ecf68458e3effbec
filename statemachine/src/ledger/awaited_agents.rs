//! After a restore, IPPools allocate no free address until the agents have reported the sandboxes
//! that the backup lacks (R16.42 to R16.44).

use super::Ledger;
use crate::command::ObjectId;
use crate::row::{AdoptionRow, PoolRow, PoolUse};
use crate::{Barred, Event, Millis, Outcome, PoolId, PoolKind, rules};

impl Ledger {
    /// When the wait for the agents began, while it lasts.
    pub fn awaits_agents_since(&self) -> Option<Millis> {
        let row = self.tables().adoption()?;
        let waits = row.complete && row.restored;
        (waits && rules::waits_for_agents(self.tables().clock().rules)).then_some(row.stamp.at)
    }

    /// Why an owner gets no free address of these pools: R16.43.
    pub(super) fn find_awaiting_pool(&self, pools: &[PoolId]) -> Option<Barred> {
        self.awaits_agents_since()?;
        let pool = pools.iter().find(|it| it.kind == PoolKind::IpPool)?;
        Some(Barred::AwaitingAgents { pool: pool.clone() })
    }

    /// Ends the wait: R16.44.
    pub(super) fn end_wait_for_agents(&mut self) -> Outcome {
        let row = self.awaits_agents_since().and(self.tables().adoption());
        let Some(row) = row.cloned() else {
            return Outcome::default();
        };
        let restored = false;
        self.put((), AdoptionRow { restored, ..row });

        // Whoever was refused looks again when its pool changes.
        let pools = self.tables().pools().iter();
        let pools = pools.filter(|(pool, _)| pool.kind == PoolKind::IpPool);
        let pools: Vec<_> = pools
            .map(|(pool, row)| (pool.clone(), row.clone()))
            .collect();
        for (pool, row) in pools {
            let stamp = self.emit(Event::Put(ObjectId::Pool(pool.clone())));
            self.put(pool.clone(), PoolRow { stamp, ..row });
            self.put(pool, PoolUse { stamp });
        }
        Outcome::default()
    }
}
