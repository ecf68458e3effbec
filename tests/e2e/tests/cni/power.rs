//! The race between a boot's first agent and its selected Pods.

use holdfast_e2e::cluster::talkers::{Role, Talker};
use holdfast_e2e::lab::host::Host::Node;
use holdfast_e2e::lab::host::{MAIN, of_pools};
use serde_json::json;

use crate::site::Site;

const NODE: u8 = 3;

pub fn no_pod_outruns_the_agent_in_ten_power_cuts(site: &mut Site) {
    let talkers = [
        ("talker-1", Role::Selected(MAIN)),
        ("talker-2", Role::Floating(of_pools(60))),
    ]
    .map(|(name, role)| Talker {
        namespace: "default",
        name: name.to_owned(),
        node: NODE,
        role,
    });
    let mut pods = talkers.each_ref().map(|talker| site.judge.admit(talker));
    pods[0]["metadata"]["labels"] = json!({"app": "shop"});
    site.cluster.apply(&pods);
    site.judge.await_traffic(&talkers);

    for _ in 0..10 {
        // The Node's namespace may outlast its processes for a moment.
        Node(NODE).shell("ip link set eth0 down");
        let network = &mut **site;
        network.cluster.cut_power(NODE.into());
        let boot = network.judge.boot(&mut network.cluster, NODE);

        site.await_nodes();
        site.judge.await_traffic(&talkers);
        let started = site
            .judge
            .find_first_start(NODE, boot.start)
            .expect("they were heard");
        match started.duration_since(boot.end) {
            Ok(lead) => println!("the agent won by {} ms", lead.as_millis()),
            Err(lag) => println!("the agent lost by {} ms", lag.duration().as_millis()),
        }
    }

    site.judge.assert_all();
    assert_eq!(
        site.judge.count_excused(),
        0,
        "so many datagrams left with the Node's IP"
    );
    site.cluster.kube("delete pods talker-1 talker-2");
}
