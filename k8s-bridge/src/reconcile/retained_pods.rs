//! Tells the ledger whether the IPs of a running Pod outlive it (R27.11).

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Object;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_translate::{self as translate, annotations};
use holdfast_statemachine::Action;
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::set_aside::RetainPod;

use super::reconciler::Reconciler;

impl Reconciler {
    /// The action that gives a Pod's own addresses its identity. `is_importing` says that it is
    /// about to get some.
    pub(super) fn build_retention_action(
        &self,
        key: &Key,
        live: &Live,
        is_importing: bool,
    ) -> Option<Action> {
        let Ok(object @ Object::Pod(_)) = &live.object else {
            return None;
        };
        let holds_addresses = self.ledger.read(|ledger| {
            !ledger
                .granted_to_pod(&key.namespace, &key.name, &live.uid)
                .is_empty()
                && !ledger.is_bound(&live.uid)
        });
        if !holds_addresses && !is_importing {
            return None;
        }

        // With an invalid annotation, the Pod keeps the identity that it has.
        let identity = translate::parse_identity(object).ok()?;
        if !self.ledger.is_standalone() {
            if identity.is_some() {
                let note = format!(
                    "{} has no effect on a Pod in mode antrea",
                    annotations::WHEN_DELETED
                );
                self.emit_warning(key, live, EventReason::AnnotationIgnored, note);
            }
            return None;
        }

        let pod = PodRef {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            uid: live.uid.clone(),
            container_id: None,
            interface: None,
        };
        let is_current =
            identity.is_none() && self.ledger.read(|ledger| ledger.has_identity(&pod, None));
        (!is_current).then(|| Action::RetainPod(RetainPod::new(pod, identity)))
    }
}
