//! `serve` rejects invalid Egress gateway options. This needs neither root nor the lab.

use holdfast_test_support::{Process, command, free_addresses};

#[test]
fn a_replica_refuses_a_gateway_that_cannot_work() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let listen = free_addresses(1).remove(0);
    for (options, named) in [
        ("--kubernetes=antrea", "antrea"),
        ("--kubernetes --mode antrea", "antrea"),
        ("--kubernetes --egress-lease=900ms", "egress-lease"),
        ("", "kubernetes"),
        (
            "--kubernetes=standalone --egress-lease=900ms",
            "egress-lease",
        ),
        (
            "--kubernetes=standalone --egress-restart-lease=11m",
            "egress-restart-lease",
        ),
    ] {
        let mut serve = command();
        serve.args([
            "serve",
            "--name=a",
            "--listen",
            &listen,
            &format!("--initial-members=a={listen}"),
        ]);
        serve.args(["--egress-gateway=on"]);
        let mut replica = Process::start(
            serve
                .args(options.split_whitespace())
                .arg("--data-dir")
                .arg(data.path()),
        );
        let code = replica.end();
        let said = replica.output().join("\n").to_lowercase();
        assert!(
            code == 2 && said.contains("egress-") && said.contains(named),
            "{options}: exit {code}: {said}"
        );
    }
}
