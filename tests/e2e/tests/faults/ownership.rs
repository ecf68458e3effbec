//! An operator runs the offline commands as root, and the replica runs as another user.

use std::process::Command;

use holdfast_test_support::{LocalCluster, command, run};

/// The user of the image.
const REPLICA_USER: &str = "65532";

#[test]
fn a_restore_by_root_keeps_the_owner_of_the_data_directory() {
    let mut cluster = LocalCluster::start(1, &[]);
    let data = cluster.data(0);
    let backup = data.with_file_name("backup");
    let backup = backup.to_str().expect("text");
    cluster.holdfast(&["snapshot", "save", backup]).expect(0);
    cluster.kill(0);

    let owner = format!("{REPLICA_USER}:{REPLICA_USER}");
    run(Command::new("chown").args(["-R", &owner]).arg(&data)).expect(0);

    let commands: [&[&str]; 2] = [
        &["recover", "--force-new-group"],
        &["snapshot", "restore", "--replace", "--name=a", backup],
    ];
    for args in commands {
        run(command().args(args).arg("--data-dir").arg(&data)).expect(0);

        let foreign = run(Command::new("find")
            .arg(&data)
            .args(["!", "-uid", REPLICA_USER]));
        assert_eq!(foreign.expect(0).out, "", "{args:?}");
    }
}
