//! Name length limits. The model does not check them, so these tests run on the ledger alone.

use holdfast_statemachine::command::{Grant, Owner};
use holdfast_statemachine::{Action, Ledger, PoolKind};

use crate::fixture::{Fixture, ip_pool, pool, put_node};

/// R2.16, R11.39, R9.5
#[test]
fn names_have_a_length() {
    let mut fixture = Fixture::<Ledger>::new();
    let put_pool = |length: usize| {
        Action::from(pool(
            ip_pool(&"p".repeat(length)),
            "10.0.0.1/24",
            &["10.0.0.10-10.0.0.19"],
        ))
    };
    let put_node = |length: usize| Action::from(put_node(&"n".repeat(length)));
    let grant = |length: usize| {
        let owner = Owner::Named {
            name: "o".repeat(length).into(),
            uid: "u".into(),
        };
        let pools = vec!["p".into()];
        Action::Grant(Grant {
            owner,
            kind: PoolKind::IpPool,
            pools,
            addresses: Vec::new(),
        })
    };
    for refused in [
        put_pool(0),
        put_pool(254),
        put_node(0),
        put_node(254),
        grant(0),
        grant(513),
    ] {
        assert_eq!(
            fixture
                .attempt(refused.clone())
                .expect_err("its length")
                .code(),
            "Malformed",
            "{refused:?}"
        );
    }
    for accepted in [
        put_pool(1),
        put_pool(253),
        put_node(1),
        put_node(253),
        grant(1),
        grant(512),
    ] {
        fixture
            .attempt(accepted)
            .unwrap_or_else(|refused| panic!("{refused}"));
    }
}
