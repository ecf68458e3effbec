//! What users of kubectl and etcdctl type works, or leads to what does.

use holdfast_test_support::{Dev, examples};

#[test]
#[ignore = "slow: .ci/run runs it"]
fn kubectl_and_etcdctl_syntax_works_or_gets_a_tip() {
    let dev = Dev::start(&examples());
    let holdfast = |line: &str| dev.holdfast(&line.split(' ').collect::<Vec<_>>());
    let grants = holdfast("grant list").expect(0).out;
    let before = format!("--endpoints {} -o wide pool list", dev.endpoints[0]);
    for (habit, plain) in [
        (before.as_str(), "pool list -o wide"),
        ("grant ls --pool pods-v4", "grant list --pool pods-v4"),
        (
            "grant --pool pods-v4 --timeout 1m30s list",
            "grant list --pool pods-v4",
        ),
        (
            "-n shop reservation get kafka",
            "reservation get shop/kafka",
        ),
        ("reservation ls -A", "reservation list"),
        ("explain egress/web", "explain egress web"),
        (
            "explain sts/kafka -n shop",
            "explain statefulset shop/kafka",
        ),
        ("explain pools uplink", "explain pool uplink"),
        ("explain 10.20.0.10 -n shop", "explain 10.20.0.10"),
        ("version", "--version"),
    ] {
        assert_eq!(
            holdfast(habit).expect(0).out,
            holdfast(plain).expect(0).out,
            "{habit}"
        );
    }
    assert_eq!(
        holdfast("grant list --no-headers").expect(0).out,
        grants.split_once('\n').expect("a header").1
    );
    for (habit, code, said) in [
        ("get pools", 2, "`holdfast pool list`"),
        ("endpoint health", 2, "`holdfast status`"),
        ("status -n holdfast", 2, "--kubernetes=NAMESPACE/holdfast"),
        (
            "status --cacert missing.crt",
            2,
            "missing.crt: No such file",
        ),
        (
            "reservation get shop/kafka -n lab",
            2,
            "is not in --namespace lab",
        ),
        ("grant delete --pool pods-v4", 2, "--pool POOL -- delete"),
        (
            "release 10.20.0.10",
            2,
            "allocated to StatefulSet shop/postgres",
        ),
        ("grant list --pool pods-v5", 1, "pods-v5"),
        ("egress list --pool uplnk", 1, "uplnk"),
        ("egress list --node nowhere", 1, "nowhere"),
    ] {
        let ran = holdfast(habit).expect(code);
        assert!(ran.err.contains(said), "{habit}: {ran:#?}");
    }
    assert_eq!(
        holdfast("grant list").expect(0).out,
        grants,
        "nothing was allocated or released"
    );

    for owner in ["delete", "ls", "192.0.2.1", "my vm"] {
        dev.holdfast(&["grant", "--pool", "pods-v4", "--", owner])
            .expect(0);
        assert!(
            dev.holdfast(&["release", owner])
                .expect(0)
                .out
                .contains("released"),
            "{owner}"
        );
    }
    dev.holdfast(&["release", "my vm"]).expect(0);
}

#[test]
fn a_large_pool_is_listed_with_bounds_and_mapped_with_its_exact_size() {
    let pool = holdfast_test_support::manifests(
        "apiVersion: crd.antrea.io/v1beta1\nkind: ExternalIPPool\nmetadata: {name: p}\nspec:\n  \
         ipRanges: [{start: 'fd00::1', end: 'fd00::ffff:ffff:ffff:ffff'}]\n  nodeSelector: {}\n",
    );
    let dev = Dev::start(pool.path());
    dev.holdfast(&["grant", "vm", "--pool", "p"]).expect(0);
    let listed = dev.holdfast(&["pool", "list"]).expect(0);
    let cells: Vec<&str> = listed.line("ExternalIPPool").split_whitespace().collect();
    assert_eq!(cells[2..7], ["2^53+", "1", "0", "2^53+", "2^53+"]);

    let map = dev.holdfast(&["pool", "map", "p"]).expect(0);
    map.line(&format!("ExternalIPPool p: {} addresses", u64::MAX));
    assert!(map.line("fd00::1 ").contains(" A·"), "{map:#?}");
    assert!(map.out.lines().count() < 10, "{map:#?}");
}

#[test]
fn a_near_miss_gets_the_right_command() {
    for (line, tip) in [
        ("history shop/kafka", "--reservation shop/kafka --ordinal N"),
        ("history web", "`holdfast history --egress web`"),
        ("node drain a", "`holdfast drain NODE`"),
        ("egress pin web a", "`holdfast pin EGRESS NODE`"),
        ("fence a", "`holdfast node fence NODE`"),
        ("delete egress web", "`kubectl delete KIND NAME`"),
        ("egress delete web", "`kubectl delete KIND NAME`"),
        ("delete member a", "`holdfast member remove NAME`"),
        ("status --kubernetes a/b", "--kubernetes=a/b"),
        ("--kubernetes a/b status", "--kubernetes=a/b"),
        ("pool --kubernetes a/b list", "--kubernetes=a/b"),
        ("status --kubernetes hf", "--kubernetes=hf/holdfast"),
        ("status --mode antrea", "only serve, dev and preflight"),
        ("history egress web", "--egress NAME"),
        ("history egress/web", "--egress NAME"),
        ("history sts/kafka", "--reservation NAMESPACE/NAME"),
        ("egress history web", "`holdfast history ADDRESS`"),
        ("preflight --kubernetes antrea", "--mode MODE"),
        ("dev --kubernetes antrea", "--mode MODE"),
        ("drain node a", "`holdfast drain NODE`"),
        ("leader move a", "leader transfer"),
        ("snapshot status a", "snapshot inspect"),
        ("node unfence a", "node fence --help"),
        ("backup", "snapshot save"),
        ("restore a", "snapshot restore"),
        ("config get", "settings get"),
        ("logs", "kubectl logs"),
        ("sts list", "reservation list"),
        ("pool show a", "`holdfast explain NAME`"),
        ("member status", "`holdfast status`"),
        ("sysdump", "`holdfast bug-report`"),
    ] {
        let args: Vec<&str> = line.split(' ').collect();
        let ran = holdfast_test_support::holdfast(&args).expect(2);

        assert!(ran.err.contains(tip), "{line}: {ran:#?}");
        assert!(!ran.err.contains("similar"), "{line}: {ran:#?}");
    }
}

#[test]
fn an_install_that_is_taken_for_an_argument_gets_a_tip() {
    for (line, code, has_tip) in [
        ("explain --kubernetes a/b web", 2, true),
        ("explain web --kubernetes a/b", 2, true),
        ("bug-report --kubernetes a/b", 1, true),
        ("bug-report --kubernetes a/b.tar.gz", 1, false),
        ("bug-report a/b --kubernetes", 1, false),
        ("pool --kubernetes lsit", 2, false),
        ("serve --kubernetes hf", 2, false),
    ] {
        let args: Vec<&str> = line.split(' ').chain(["--kubeconfig=missing"]).collect();
        let ran = holdfast_test_support::holdfast(&args).expect(code);

        assert_eq!(
            ran.err.contains("write --kubernetes="),
            has_tip,
            "{line}: {ran:#?}"
        );
    }
}
