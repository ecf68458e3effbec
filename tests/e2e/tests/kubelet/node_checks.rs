//! The agent's checks of its Node, as an operator sees them.

use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_test_support::eventually;

pub async fn a_network_that_sorts_first_is_reported_until_it_is_gone(replicas: &Replicas) {
    const FILE: &str = "/etc/cni/net.d/00-other.conflist";
    let cluster = &replicas.cluster;
    let problem = format!("{FILE} sorts before");
    let listed = || {
        replicas
            .holdfast("node list")
            .expect(0)
            .line("node2")
            .contains(&problem)
    };
    cluster
        .on(
            2,
            &format!("cp /run/networks/host-local/pods.conflist {FILE}"),
        )
        .expect(0);
    eventually("`node list` has it", async || listed().then_some(())).await;
    let events = || {
        cluster
            .kube("get events --field-selector=reason=NodeMisconfigured,involvedObject.name=node2")
    };
    eventually("an Event has it", async || {
        events().contains(&problem).then_some(())
    })
    .await;
    let agent = [
        "--selector=app.kubernetes.io/name=holdfast-agent",
        "--field-selector=spec.nodeName=node2",
    ];
    replicas
        .kubectl(
            &[
                &[
                    "wait",
                    "pods",
                    "--for=condition=Ready=false",
                    "--timeout=60s",
                ],
                &agent[..],
            ]
            .concat(),
        )
        .expect(0);

    cluster.on(2, &format!("rm {FILE}")).expect(0);
    eventually("`node list` no longer has it", async || {
        (!listed()).then_some(())
    })
    .await;
    replicas.all_ready();
}
