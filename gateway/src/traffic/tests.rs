use super::*;

const ADDRESS: &str = "192.0.2.1";

fn report(traffic: &mut Traffic, node: &str, measured: TrafficReport) {
    let mut report = NodeReport {
        traffic: Some(measured),
        ..NodeReport::default()
    };
    traffic.handle_report(&node.into(), &mut report);
}

fn report_stall(traffic: &mut Traffic, step: Step, age_seconds: Option<u64>) {
    let stall = Stall {
        address: ADDRESS.to_owned(),
        pod_node: "host".to_owned(),
        egress_node: "host".to_owned(),
        step: step.into(),
        age_seconds,
        ..Stall::default()
    };
    let measured = TrafficReport {
        stalls: vec![stall],
        ..TrafficReport::default()
    };
    report(traffic, "host", measured);
}

fn report_reply(traffic: &mut Traffic, node: &str, age_seconds: Option<u64>) {
    let age = age_seconds.map(|age| (ADDRESS.to_owned(), age));
    let measured = TrafficReport {
        misdirected: vec![ADDRESS.to_owned()],
        misdirected_age_seconds: age.into_iter().collect(),
        ..TrafficReport::default()
    };
    report(traffic, node, measured);
}

fn find_fault(traffic: &mut Traffic) -> Option<Fault> {
    let address = ADDRESS.parse().expect("an IP");
    let host = Name::from("host");
    let hosts = HashMap::from([(address, &host)]);

    traffic.update_faults(
        &&hosts,
        std::iter::empty(),
        |_, _| false,
        &Routes::default(),
        Instant::now(),
    );
    traffic.faults_of(address).next().cloned()
}

#[test]
fn only_a_reply_during_the_stall_counts_unless_an_agent_reports_no_age() {
    use TrafficFault::{Misdirected, Unanswered};

    for (step, stall_age, reply_age, expected) in [
        (Step::DatagramAnswered, Some(4), Some(16), None),
        (Step::DatagramAnswered, Some(10), Some(7), None),
        (Step::DatagramAnswered, Some(4), Some(0), Some(Misdirected)),
        (Step::Answered, Some(4), Some(16), Some(Unanswered)),
        (Step::Answered, Some(40), Some(30), Some(Misdirected)),
        (Step::Answered, None, Some(16), Some(Misdirected)),
        (Step::Answered, Some(4), None, Some(Misdirected)),
    ] {
        let mut traffic = Traffic::default();
        report_stall(&mut traffic, step, stall_age);
        report_reply(&mut traffic, "other", reply_age);

        let found = find_fault(&mut traffic).map(|fault| fault.kind);
        assert_eq!(found, expected, "{step:?} {stall_age:?} {reply_age:?}");
    }
}

#[test]
fn the_fault_names_the_node_that_gets_the_replies_now() {
    let mut traffic = Traffic::default();
    report_stall(&mut traffic, Step::Answered, Some(6));
    for (node, age) in [("a", 20), ("b", 0), ("c", 20)] {
        report_reply(&mut traffic, node, Some(age));
    }

    for _review in 0..2 {
        let fault = find_fault(&mut traffic).expect("a fault");
        assert!(fault.message.contains("arrive on Node b:"), "{fault:?}");
    }
}

#[test]
fn a_fault_at_the_margin_lasts_until_the_reply_is_forgotten() {
    let mut traffic = Traffic::default();
    report_stall(&mut traffic, Step::DatagramAnswered, Some(6));

    for age in [2, 4] {
        report_reply(&mut traffic, "other", Some(age));
        assert!(find_fault(&mut traffic).is_some(), "after {age} s");
    }

    report(&mut traffic, "other", TrafficReport::default());
    assert_eq!(find_fault(&mut traffic), None);
}

#[test]
fn a_later_stall_of_another_path_inherits_no_fault() {
    let mut traffic = Traffic::default();
    report_stall(&mut traffic, Step::DatagramAnswered, Some(6));
    report_reply(&mut traffic, "other", Some(0));
    assert!(find_fault(&mut traffic).is_some());

    let mut later = traffic.reports["host"].clone();
    later.stalls[0].pod_node = "worker".to_owned();
    report(&mut traffic, "host", later);
    report_reply(&mut traffic, "other", Some(20));

    assert_eq!(find_fault(&mut traffic), None);
}
