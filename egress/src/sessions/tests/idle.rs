//! A cluster in which most agents are idle.

use super::{AddressState, Name, World};

/// Forty Nodes, of which `n7`, `n13`, `n25` and `n32` are the sample. One other hosts address 0.
fn large(host: usize) -> World {
    let mut world = World::of((0..40).map(|at| Name::from(format!("n{at}"))).collect(), false);
    world.sample = 4;
    world.place(0, host);
    world.run(0..40, 20);
    assert_eq!(world.leader.agents.values().filter(|agent| agent.is_awake()).count(), 5);
    world
}

fn count(world: &World, state: &str) -> usize {
    world.ledger.values().filter(|session| session.state.name() == state).count()
}

fn heartbeats(world: &World) -> usize {
    world.machines.iter().map(|machine| machine.armed.len()).sum()
}

#[test]
fn idle_agents_keep_their_sessions_with_few_heartbeats_and_wake_for_an_address() {
    let mut world = large(0);
    let before = heartbeats(&world);
    world.run(0..40, 60);
    assert_eq!((heartbeats(&world) - before, count(&world, "active")), (5 * 60 + 35 * 3, 40));
    world.place(1, 39);
    assert_eq!(world.run(0..40, 3)[1], AddressState::Carried("n39".into()));
}

#[test]
fn a_dead_idle_node_gets_no_address_and_is_lost_one_lease_after_its_call() {
    let mut world = large(0);
    world.place(1, 39);
    world.run(0..39, 7);
    assert!(world.ledger.contains_key("n39") && world.leader.agents["n39"].holds_nothing());
    world.run(0..39, 2);
    assert_eq!((world.ledger.len(), count(&world, "active")), (39, 39));
}

#[test]
fn the_loss_of_one_host_calls_no_idle_agent() {
    let mut world = large(39);
    let before = heartbeats(&world);
    world.run(0..39, 20);
    assert_eq!((heartbeats(&world) - before, world.ledger.len()), (4 * 20 + 35, 39));
}

#[test]
fn idle_agents_count_when_many_vanish_at_once() {
    let mut world = large(39);
    world.run(0..15, 60);
    assert_eq!((count(&world, "active"), count(&world, "vanished")), (15, 25));
}

#[test]
fn a_new_leader_waits_one_lease_for_an_idle_agent_and_keeps_its_session_for_longer() {
    let mut world = large(0);
    world.elect();
    world.place(1, 1);
    let standings = world.run(0..39, 10);
    assert_eq!(standings[..2], ["n0", "n1"].map(|node| AddressState::Carried(node.into())));
    assert_eq!(count(&world, "active"), 40);
    world.run(0..39, 40);
    assert_eq!(world.ledger.len(), 39);
}
