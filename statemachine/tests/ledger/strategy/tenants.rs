//! Strategies for Namespace-restricted pools, quotas and manual releases.

use holdfast_statemachine::Action;
use holdfast_statemachine::command::{Labels, ReleaseRetained, Selector, Tenants};
use proptest::option;
use proptest::prelude::*;

use super::stateful_set;

/// Most pools are for everybody, so that the rest of the world goes on.
pub fn tenants() -> impl Strategy<Value = Tenants> {
    let selector = |text: &str| text.parse::<Selector>().expect("a selector");
    let namespaces = prop_oneof![6 => Just(selector("")), 1 => Just(selector("team=web")), 1 => Just(selector("!team"))];
    (namespaces, option::weighted(0.25, 0..8_u32))
        .prop_map(|(namespaces, quota)| Tenants { namespaces, quota })
}

/// The labels of a Namespace, as one request reports them.
pub fn labels() -> impl Strategy<Value = Labels> {
    prop::bool::weighted(0.3).prop_map(|is_web| {
        is_web
            .then(|| ("team".into(), "web".into()))
            .into_iter()
            .collect()
    })
}

pub fn release_retained() -> BoxedStrategy<Action> {
    (stateful_set(), option::of(0..5_u32))
        .prop_map(|(id, ordinal)| Action::ReleaseRetained(ReleaseRetained { id, ordinal }))
        .boxed()
}
