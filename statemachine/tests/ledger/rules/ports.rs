//! The port certificates.

use std::net::IpAddr;

use holdfast_statemachine::ports::{PortsRow, PutPorts};
use holdfast_statemachine::{Action, Adopt, Key, Mode, Row};

use crate::fixture::{Fixture, on_both, raise_rules};
use crate::machine::Machine;

on_both!(
    certificates_last_until_another_cluster_may_have_used_the_ports,
    certificates_are_bounded,
);

fn address() -> IpAddr {
    [192, 0, 2, 1].into()
}

fn row(blocks: u16) -> PortsRow {
    PortsRow {
        clean: vec![(0, 8)],
        certified: (0..blocks).map(|block| (7, block)).collect(),
    }
}

fn put(rows: Vec<Option<PortsRow>>) -> Action {
    let ips = rows.into_iter().map(|row| (address(), row)).collect();
    Action::PutPorts(PutPorts { ips })
}

/// R30.1, R30.2, R30.4, R30.5
fn certificates_last_until_another_cluster_may_have_used_the_ports<M: Machine>() {
    let key = Key::Ports(address());
    let mut fixture = Fixture::<M>::new();
    fixture.act(raise_rules(6));
    assert_eq!(fixture.refusal(put(vec![None])), "NotYet");

    fixture.act(raise_rules(7));
    let mode = Mode::Standalone;
    fixture.act(Action::Adopt(Adopt::Begin { mode }));
    fixture.act(put(vec![Some(row(1)), Some(row(2))]));
    assert_eq!(fixture.events(), []);

    fixture.act(Action::Adopt(Adopt::End));
    fixture = fixture.rebuilt();
    assert_eq!(fixture.row(&key), Some(Row::Ports(row(2))));

    fixture.act(Action::Adopt(Adopt::Reopen));
    assert_eq!(fixture.row(&key), Some(Row::Ports(PortsRow::default())));

    fixture.act(put(vec![None]));
    assert_eq!(fixture.row(&key), None);
}

/// R30.3
fn certificates_are_bounded<M: Machine>() {
    let mut fixture = Fixture::<M>::new();
    fixture.act(raise_rules(7));

    fixture.act(put(vec![None; 256]));
    fixture.act(put(vec![Some(row(16_383))]));
    assert_eq!(fixture.refusal(put(vec![None; 257])), "Malformed");
    assert_eq!(fixture.refusal(put(vec![Some(row(16_384))])), "Malformed");
}
