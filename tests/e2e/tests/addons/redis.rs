//! The page on clustered services, with Debian's Redis on real kubelets, kube-router as the policy
//! engine, and a client on the LAN.

use std::path::PathBuf;
use std::process::Command;

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::checkout;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_e2e::manual::{Page, Terminal};
use holdfast_test_support::run;
use tempfile::TempDir;

pub const CASES: &[Case<Site>] = &[case!(the_page_on_clustered_services)];

pub struct Site {
    cluster: Cluster,
    checkout: TempDir,
}

impl Fixture for Site {
    fn start(directory: PathBuf) -> Site {
        std::fs::write(directory.join("like-kind"), "").expect("writes");
        let write_image = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/redis-image");
        run(Command::new(write_image).arg(directory.join("images/redis.tar"))).expect(0);
        let site = Site {
            cluster: Cluster::without_nodes(directory).with_ordinary_nodes(),
            checkout: checkout(),
        };

        // The router has no route to the Pods, so a member that announced its Pod IP would be lost.
        site.run_on_router(
            "ip address add 172.18.0.1/16 dev lan; ip address add 172.18.5.1/16 dev lan",
        );
        site.cluster.add_storage_class();
        for node in NODES {
            site.cluster.add_volume(node);
            site.run_on_router(&format!(
                r#"kubectl patch node node{node} -p '{{"spec": {{"podCIDR": "10.244.{node}.0/24"}}}}'"#
            ));
            let engine = format!(
                "kube-router --run-router=false --run-service-proxy=false --hostname-override=node{node} \
                 --kubeconfig=/run/cluster/admin.kubeconfig &> /run/cluster/node{node}/kube-router.log &"
            );
            site.cluster.on(node, &engine).expect(0);
        }

        let readme = Page::read("README.md").section("Try it in kind");
        let mut steps = readme.steps.iter();
        let install = steps.find(|it| it.command.starts_with("helm install"));
        site.run_on_router(&install.expect("the README has it").command);
        site
    }
}

impl Site {
    #[track_caller]
    fn run_on_router(&self, script: &str) {
        self.cluster.shell(self.checkout.path(), script).expect(0);
    }
}

fn the_page_on_clustered_services(site: &Site) {
    let (setup, rest) = Page::read("docs/clustered-services.md").split_at("Close the other ports");
    let (examples, removal) = rest.split_at("Remove the examples");
    let mut terminal = Terminal::new(&site.cluster, site.checkout.path());

    terminal.follow(&setup);
    site.run_on_router(
        "kubectl get pod redis-0 -o jsonpath={.spec.readinessGates} | grep holdfast.dev/floating-ip
        timeout 3 bash -c '< /dev/tcp/172.18.210.10/16379'",
    );

    terminal.follow(&examples);
    site.run_on_router(
        "ip route add 172.18.211.10 dev lan src 172.18.5.1
        if timeout 3 redis-cli -h 172.18.211.10 ping; then exit 1; fi
        ip route delete 172.18.211.10",
    );

    // After a failover, the client finds the new primary, and its data.
    site.run_on_router(
        r#"set -x
        sentinel() { redis-cli -h 172.18.211.17 -p 26379 sentinel "$@"; }
        retry() { for _ in $(seq 90); do eval "$1" && return; sleep 1; done; false; }
        redis-cli -h 172.18.211.15 set b world
        retry 'redis-cli -h 172.18.211.16 get b | grep world && redis-cli -h 172.18.211.17 get b | grep world'
        retry 'sentinel failover db | grep -x OK'
        retry 'primary=$(sentinel get-master-addr-by-name db | grep -x "172.18.211.1[67]")'
        retry 'redis-cli -h "$primary" append b ! | grep -x 6'
        sentinel sentinels db | grep -c '^172.18.211.1[56]$' | grep -x 2"#,
    );

    terminal.follow(&removal);
    terminal.finish();
}
