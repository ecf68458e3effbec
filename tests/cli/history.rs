//! `holdfast history`.

use holdfast_test_support::{Dev, examples};

#[test]
#[ignore = "slow: .ci/run runs it"]
fn history_finds_the_holder_of_an_address_at_a_given_time() {
    let dev = Dev::start(&examples());
    for words in [
        "grant first --pool pods-v4 --address 10.20.0.30",
        "release first",
    ] {
        dev.holdfast(&words.split(' ').collect::<Vec<_>>())
            .expect(0);
    }
    let all = dev
        .holdfast(&["history", "10.20.0.30", "-o", "json"])
        .expect(0)
        .json();
    let [from, to] = ["from", "to"].map(|end| all["items"][0][end]["at"].as_str().expect("a time"));
    let at = |time: &str| dev.holdfast(&["history", "10.20.0.30", "--at", time]);
    assert!(at(from).expect(0).out.contains("first"));
    assert!(
        at(&from.replace('T', " ").replace('Z', "-00:00"))
            .expect(0)
            .out
            .contains("first")
    );
    let begins = format!(
        "the history begins at {}",
        all["coverage"]["since"].as_str().expect("a time")
    );
    assert_eq!(
        at(to).expect(0).err.trim(),
        format!("nothing was allocated or assigned at {to}")
    );
    for nobody in [&*from.replace('Z', "+01:00"), "@1700000000.5"] {
        let ran = at(nobody).expect(0);
        assert!(ran.out.is_empty() && ran.err.contains(&begins), "{ran:?}");
    }
    for wrong in [
        from.trim_end_matches('Z'),
        "yesterday",
        "@",
        "@-1",
        "1969-12-31T00:00:00Z",
        "2999-01-01T00:00:00Z",
    ] {
        at(wrong).expect(2);
    }
    assert!(
        dev.holdfast(&["snapshot", "-o", "json"]).expect(0).json()["items"][0]["index"].as_u64()
            > Some(0)
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn history_says_allocated_and_assigned_as_the_manual_does() {
    let dev = Dev::start(&examples());

    let floating = dev.holdfast(&["history", "172.18.200.11", "-o", "wide"]);
    let floating = floating.expect(0).out;
    for words in [" Allocated ", " Assigned ", " Apply Pod bank/db-1 by "] {
        assert!(floating.contains(words), "{floating}");
    }

    let egress = dev.holdfast(&["history", "203.0.113.20"]).expect(0).out;
    assert!(egress.contains(" Assigned "), "{egress}");
}
