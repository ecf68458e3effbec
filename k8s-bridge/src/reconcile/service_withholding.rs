//! Decides which IPs of Services are withheld. A load balancer writes a Service's status, but any
//! tenant can write its spec.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::address_user::{AddressUser, UserKind};
use holdfast_statemachine::{Name, PoolId};

use super::named_addresses::plan_withholding_all;
use super::pool_access::find_pool;
use super::reconciler::Reconciler;
use super::service_addresses::AddressesByService;
use crate::ledger::Unproposed;

impl Reconciler {
    /// Brings the ledger up to date with a new list of the Services. With `None`, the last list is
    /// judged again, because a pool or a Namespace may have changed.
    pub(super) async fn withhold_service_addresses(
        &self,
        listed: Option<AddressesByService>,
    ) -> Result<(), Unproposed> {
        // The lock keeps an older plan from being proposed after a newer one.
        let mut services = self.services.lock().await;
        if listed.is_some() {
            *services = listed;
        }
        let Some(services) = &*services else {
            return Ok(());
        };

        let named = self.judge_services(services);
        let actions = self.ledger.read(|ledger| {
            plan_withholding_all(ledger, &[UserKind::Service, UserKind::ServiceSpec], named)
        });
        self.ledger.propose_all(actions.clone()).await?;
        self.warn_holders_of_named(&actions);
        Ok(())
    }

    fn judge_services(&self, services: &AddressesByService) -> BTreeMap<AddressUser, Vec<IpAddr>> {
        let has_requests = services.values().any(|all| all.requested.is_some());
        let pools = if has_requests {
            self.list_pool_access()
        } else {
            Vec::new()
        };

        let mut requests = BTreeMap::<(&PoolId, &Name), u32>::new();
        let mut named = BTreeMap::<AddressUser, Vec<IpAddr>>::new();
        for ((namespace, name), all) in services {
            let requested = all.requested.filter(|address| {
                let Some(access) = find_pool(&pools, *address) else {
                    return true;
                };
                let count = requests.entry((&access.pool, namespace)).or_default();
                *count += 1;

                let labels = self.read_namespace_labels(namespace).unwrap_or_default();
                access.tenants.namespaces.matches(&labels)
                    && access.tenants.quota.is_none_or(|quota| *count <= quota)
            });

            let user = |kind| AddressUser::new(kind, namespace.clone(), name.clone());
            named
                .entry(user(UserKind::Service))
                .or_default()
                .extend(&all.ingress);
            named
                .entry(user(UserKind::ServiceSpec))
                .or_default()
                .extend(all.external.iter().chain(&requested));
        }
        named
    }
}
