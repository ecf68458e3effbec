//! Writes the gateway of a Cilium policy.

use holdfast_k8s_client::Live;
use serde_json::json;
use tokio::time::Instant;

use super::pass::{Next, Part, Pass};
use super::requests::{Failure, apply_gateway};
use crate::gateway::GatewayStatus;
use crate::gateway::cilium::{as_policy, compute_gateway_update, compute_hosted_since};
use crate::ledger::term_ledger::TermLedger;

/// The most writes in one pass while they fail with conflicts.
const ATTEMPTS: usize = 4;

/// Another writer's change is undone at once, however often it comes, because traffic is lost or
/// leaks until then.
pub async fn write_gateway<M: Default>(
    ledger: &TermLedger,
    gateway: &GatewayStatus,
    pass: &mut Pass<M>,
) -> Next {
    for _ in 0..ATTEMPTS {
        let Some(live) = pass.newest_version() else {
            return Next::Gone;
        };

        let (update, _) = ledger.read(|ledger| {
            compute_gateway_update(ledger, &live, |egress| gateway.find_egress_statuses(egress))
        });
        let hosted_since = ledger.read(|ledger| {
            compute_hosted_since(ledger, &live, |egress| gateway.find_egress_statuses(egress))
        });
        let update = update.or_else(|| {
            let present = &as_policy(&live)
                .filter(|_| hosted_since.is_some_and(|(_, is_new)| is_new))?
                .spec
                .egress_gateway;
            Some(json!({"nodeSelector": present.node_selector, "egressIP": present.address()?}))
        });
        let Some(update) = update else {
            pass.state.spec_refusal = None;
            return Next::UpToDate;
        };

        let now = Instant::now();
        let refused_until = pass
            .state
            .spec_refusal
            .as_ref()
            .map(|refusal| refusal.retry_at)
            .filter(|at| *at > now);
        if let Some(at) = refused_until.or_else(|| pass.reserve_write(Part::Spec, now)) {
            return Next::At(at);
        }

        match apply_gateway(
            &pass.context.objects.client,
            &pass.key,
            &live,
            update,
            hosted_since.map(|(time, _)| time),
        )
        .await
        {
            // The placement may have changed meanwhile, so the loop looks again.
            Ok(written) => {
                pass.state.reset_backoff();
                pass.context
                    .feedback
                    .report
                    .change(|state| state.spec_writes += 1);

                let address = |live: &Live| as_policy(live)?.spec.egress_gateway.address();
                if let Some((had, has)) = address(&live)
                    .zip(address(&written))
                    .filter(|(had, has)| had != has)
                {
                    pass.context
                        .feedback
                        .report_renumbering(&pass.key, &live.uid, &[(had, has)]);
                }
                pass.state.answered(written);
            }
            Err(Failure::Refused(after, why)) => {
                pass.handle_spec_refusal(&live.uid, after, why);
                return pass.next_after_status();
            }
            Err(failure) => {
                if let Some(next) = pass.handle_failure(failure).await {
                    return next;
                }
            }
        }
    }

    pass.back_off()
}
