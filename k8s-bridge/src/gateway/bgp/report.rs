//! Builds a BGPPolicy's status, and decides which of its conditions also cause a Warning Event.

use std::sync::Arc;

use holdfast_gateway_core::BgpConflicts;
use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType, EventReason};
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::index::PolicyIndex;
use super::passwords::{PASSWORD_MAX, Passwords, format_secret_key};
use super::policy::Policy;

/// The maximum number of items in a message.
const LISTED_MAX: usize = 10;
const SPEAKER_LIMITS: &str = "the speaker advertises only egress IPs and floating IPs, accepts no connections, \
                      needs a hold timer, and takes its graceful restart time from the agent's --restart-lease";

/// One condition of a BGPPolicy.
#[derive(Clone, Debug)]
pub struct PolicyCondition {
    kind: ConditionType,
    holds: bool,
    reason: ConditionReason,
    pub message: String,
    /// The reason of the Warning Event that repeats it. Antrea's CRD has no status, so there users
    /// see only the Event.
    pub event: Option<EventReason>,
}

impl PolicyCondition {
    fn passing(kind: ConditionType, reason: ConditionReason, message: String) -> PolicyCondition {
        PolicyCondition {
            kind,
            holds: true,
            reason,
            message,
            event: None,
        }
    }

    fn failing(
        kind: ConditionType,
        reason: ConditionReason,
        event: EventReason,
        message: String,
    ) -> PolicyCondition {
        PolicyCondition {
            kind,
            holds: false,
            reason,
            message,
            event: Some(event),
        }
    }
}

/// The state of the password Secret, for messages.
pub struct SecretState<'a> {
    /// `NAMESPACE/NAME`.
    pub name: &'a str,
    /// The current error in reading it.
    pub failure: Option<&'a str>,
}

/// The report on one version of a policy.
#[derive(Clone, Debug)]
pub struct PolicyReport {
    pub object: Arc<DynamicObject>,
    pub conditions: Vec<PolicyCondition>,
    selected: u32,
    effective: u32,
}

impl PolicyReport {
    /// Builds the report. `None` if the index lacks the policy.
    pub fn new(
        object: &Arc<DynamicObject>,
        index: &PolicyIndex,
        secret: &SecretState<'_>,
    ) -> Option<PolicyReport> {
        let name = object.name_any();
        let policy = index.policy(&name)?;
        let mut winners = index.winners(&name);
        let selected = winners.values().sum();
        let effective = winners.remove(name.as_str()).unwrap_or_default();
        let mut conditions = vec![
            accepted_condition(policy, index.passwords(), secret),
            supported_condition(policy),
        ];
        if policy.advertises_egress && !policy.peers.is_empty() {
            conditions.extend(authenticated_condition(policy, index.passwords(), secret));
        }
        if !winners.is_empty() {
            let older = join_truncated(winners.keys(), ", ");
            let message = format!("an older BGPPolicy takes precedence on selected Nodes: {older}");
            let kind = ConditionType::AppliedToAll;
            let reason = ConditionReason::OLDER_POLICY;
            conditions.push(PolicyCondition::failing(
                kind,
                reason,
                EventReason::NotFullyApplied,
                message,
            ));
        }
        Some(PolicyReport {
            object: object.clone(),
            conditions,
            selected,
            effective,
        })
    }

    /// Adds the Nodes on which another daemon has a session that the policy asks for.
    pub fn with_conflicts(mut self, conflicts: &BgpConflicts) -> PolicyReport {
        if let Some(nodes) = conflicts.get(self.object.name_any().as_str()) {
            let message = format!(
                "another BGP daemon peers with the same router on {}, so the speaker does not connect there: advertise \
                 through that daemon with --egress-route-link",
                join_truncated(nodes, ", ")
            );
            let kind = ConditionType::SessionsAllowed;
            let reason = ConditionReason::OTHER_DAEMON;
            self.conditions.push(PolicyCondition::failing(
                kind,
                reason,
                EventReason::NotFullyApplied,
                message,
            ));
        }
        self
    }

    /// Builds `status`. An unchanged condition keeps its transition time, so a new leader writes
    /// nothing.
    pub fn status(&self, now: &str) -> Value {
        let written = self.object.data["status"]["conditions"].as_array();
        let condition = |it: &PolicyCondition| {
            let kind = it.kind.to_string();
            let status = if it.holds { "True" } else { "False" };
            let same = written
                .into_iter()
                .flatten()
                .find(|old| old["type"] == kind && old["status"] == status);
            json!({
                "type": kind,
                "status": status,
                "observedGeneration": self.object.metadata.generation.unwrap_or_default(),
                "lastTransitionTime": same.and_then(|old| old["lastTransitionTime"].as_str()).unwrap_or(now),
                "reason": it.reason,
                "message": it.message,
            })
        };
        let conditions: Vec<Value> = self.conditions.iter().map(condition).collect();
        json!({"selectedNodes": self.selected, "effectiveNodes": self.effective, "conditions": conditions})
    }
}

fn accepted_condition(
    policy: &Policy,
    passwords: Option<&Passwords>,
    secret: &SecretState<'_>,
) -> PolicyCondition {
    let kind = ConditionType::Accepted;
    if !policy.problems.is_empty() {
        let message = format!(
            "{}; running agents keep their configuration",
            join_truncated(&policy.problems, "; ")
        );
        PolicyCondition::failing(
            kind,
            ConditionReason::MALFORMED,
            EventReason::Refused,
            message,
        )
    } else if !policy.advertises_egress || policy.peers.is_empty() {
        let field = if policy.advertises_egress {
            "spec.bgpPeers"
        } else {
            "spec.advertisements.egress"
        };
        let message =
            format!("{field} is not set, so Holdfast advertises nothing from the selected Nodes");
        PolicyCondition::failing(
            kind,
            ConditionReason::NOTHING_ADVERTISED,
            EventReason::NotFullyApplied,
            message,
        )
    } else if passwords.is_none() {
        let message = format!(
            "Secret {} cannot be read, so running agents keep their configuration",
            secret.name
        );
        // `Authenticated` has the cause, and the Warning.
        PolicyCondition {
            kind,
            holds: false,
            reason: ConditionReason::SECRET_UNREADABLE,
            message,
            event: None,
        }
    } else {
        PolicyCondition::passing(
            kind,
            ConditionReason::IN_FORCE,
            "the spec is in effect".to_owned(),
        )
    }
}

fn supported_condition(policy: &Policy) -> PolicyCondition {
    let kind = ConditionType::Supported;
    if policy.unsupported.is_empty() {
        let message = format!("no unsupported field differs from its default; {SPEAKER_LIMITS}");
        return PolicyCondition::passing(kind, ConditionReason::SUPPORTED, message);
    }
    let message = format!(
        "unsupported fields are ignored: {}; {SPEAKER_LIMITS}",
        join_truncated(&policy.unsupported, ", ")
    );
    PolicyCondition::failing(
        kind,
        ConditionReason::UNSUPPORTED_FIELDS,
        EventReason::NotFullyApplied,
        message,
    )
}

fn authenticated_condition(
    policy: &Policy,
    passwords: Option<&Passwords>,
    secret: &SecretState<'_>,
) -> Option<PolicyCondition> {
    let kind = ConditionType::Authenticated;
    let name = secret.name;
    let bad = |reason, message| {
        PolicyCondition::failing(kind, reason, EventReason::PasswordUnavailable, message)
    };
    if let Some(why) = secret.failure {
        let message = format!("cannot read Secret {name}, so sessions keep their passwords: {why}");
        return Some(bad(ConditionReason::SECRET_UNREADABLE, message));
    }

    let passwords = passwords?;
    let mut missing = Vec::new();
    let mut too_long = Vec::new();
    for peer in &policy.peers {
        match passwords.for_peer(peer) {
            None => missing.push(format_secret_key(peer)),
            Some(password) if password.expose().len() > PASSWORD_MAX => {
                too_long.push(format_secret_key(peer));
            }
            Some(_) => {}
        }
    }

    Some(if !too_long.is_empty() {
        let keys = join_truncated(&too_long, ", ");
        let message =
            format!("passwords in Secret {name} exceed the limit of {PASSWORD_MAX} bytes: {keys}");
        bad(ConditionReason::MALFORMED, message)
    } else if !passwords.has_secret {
        let message = format!("Secret {name} does not exist, so the sessions have no password");
        PolicyCondition {
            event: None,
            ..bad(ConditionReason::NO_PASSWORD, message)
        }
    } else if missing.is_empty() {
        PolicyCondition::passing(
            kind,
            ConditionReason::PASSWORDS_SET,
            format!("Secret {name} has every peer's password"),
        )
    } else {
        let keys = join_truncated(&missing, ", ");
        bad(
            ConditionReason::NO_PASSWORD,
            format!("some peers have no password: Secret {name} lacks the keys {keys}"),
        )
    })
}

fn join_truncated<T: ToString>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    let mut items = items.into_iter();
    let mut texts: Vec<String> = items
        .by_ref()
        .take(LISTED_MAX)
        .map(|it| it.to_string())
        .collect();
    texts.extend(
        Some(items.count())
            .filter(|more| *more > 0)
            .map(|more| format!("and {more} more")),
    );
    texts.join(separator)
}
