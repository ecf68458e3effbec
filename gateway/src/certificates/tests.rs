use std::time::Duration;

use holdfast_api::ports::{SPARE_BLOCK, list_cells};

use super::*;

const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

/// A leader with the ledger's rows.
struct Leader {
    certificates: Certificates,
    rows: BTreeMap<IpAddr, PortsRow>,
    now: Instant,
}

fn pod_ip(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

impl Leader {
    fn start(rows: BTreeMap<IpAddr, PortsRow>, random: u64) -> Leader {
        let mut certificates = Certificates::new(&rows, random);
        certificates.set_durable(true);
        Leader {
            certificates,
            rows,
            now: Instant::now(),
        }
    }

    fn follow(&mut self, node: Option<&str>, keeps_ports: bool) {
        let node = node.map(Name::from);
        let hosting = Hosting {
            node: node.as_ref(),
            is_hosted: node.is_some(),
            keeps_ports,
            has_old_agent: false,
        };
        self.certificates
            .follow_hosts(&[(IP, hosting)].into(), false, self.now);
    }

    fn add(&mut self, number: u8, block: u32) {
        let pod = PodName {
            uid: number.to_string().into(),
            name: None,
        };
        self.certificates.add_pod(IP, pod_ip(number), pod, block);
    }

    fn audit(&mut self, serial: u64, contested: &[u8]) {
        let audit = PortAudit {
            is_listening: false,
            serial,
            contested: contested.to_vec(),
        };
        self.certificates.handle_audit(&"a".into(), IP, &audit);
    }

    fn store(&mut self) {
        self.certificates.review();
        for (address, row) in self.certificates.prepare_proposal().unwrap_or_default().ips {
            self.rows.remove(&address);
            self.rows.extend(row.map(|row| (address, row)));
        }
        self.certificates.commit_proposal();
    }

    fn granted(&mut self, number: u8) -> Option<u32> {
        self.certificates.review();
        self.certificates.find_granted(IP, pod_ip(number))
    }
}

/// Pod 1 has the certified block 16, and the host knows all flows.
fn start_at_rest() -> Leader {
    let mut leader = Leader::start(BTreeMap::new(), 0);
    leader.follow(Some("a"), false);
    leader.add(1, 16);
    leader.audit(leader.certificates.serial(), &[]);
    leader.store();
    assert_eq!(leader.granted(1), Some(16));
    leader
}

#[test]
fn a_certificate_is_used_only_once_it_is_stored() {
    let mut leader = start_at_rest();
    leader.add(2, 17);
    assert_eq!(leader.granted(2), Some(0));

    assert!(leader.certificates.prepare_proposal().is_some());
    leader.certificates.withdraw_proposal();
    assert_eq!(leader.granted(2), Some(0));

    leader.store();
    assert_eq!(leader.granted(2), Some(17));
}

#[test]
fn a_lost_half_is_certified_only_by_a_later_audit_that_finds_it_empty() {
    let mut leader = start_at_rest();
    let before = leader.certificates.serial();
    leader.certificates.halve_block(IP, pod_ip(1), 32);
    leader.add(2, 33);
    assert_eq!(leader.granted(1), Some(32));

    let after = leader.certificates.serial();
    let in_second_half = [vec![0; 40], vec![1]].concat();
    for (serial, contested, block) in [
        (before, &[1][..], 0),
        (after + 9, &[], 0),
        (after, &in_second_half, 0),
        (after, &[1], 33),
    ] {
        leader.audit(serial, contested);
        leader.store();
        assert_eq!(leader.granted(2), Some(block), "{serial} {contested:?}");
    }
}

#[test]
fn the_next_leader_has_each_certificate_by_its_uid_and_gives_others_a_spare() {
    let mut leader = Leader::start(start_at_rest().rows, 1_000);
    leader.follow(Some("b"), false);
    leader.add(1, 17);
    leader.add(2, 16);
    leader.store();

    assert_eq!(leader.granted(1), Some(16));
    let spare = list_cells(leader.granted(2).unwrap());
    assert_eq!(
        (spare.start, spare.len()),
        (list_cells(SPARE_BLOCK).start, 8)
    );
}

#[test]
fn after_pods_have_kept_their_ports_only_an_audit_certifies() {
    let mut leader = start_at_rest();
    leader.follow(Some("a"), true);
    leader.store();
    assert_eq!(leader.rows[&IP], PortsRow::default());

    let while_exempt = leader.certificates.serial();
    leader.follow(Some("a"), false);
    leader.audit(while_exempt, &[]);
    assert_eq!(leader.granted(1), None);

    leader.audit(leader.certificates.serial(), &[]);
    leader.store();
    assert_eq!(leader.granted(1), Some(16));
}

#[test]
fn an_ip_is_unused_after_two_minutes_without_a_node_and_its_host_hears_that_once() {
    for (seconds, is_unused) in [(119, false), (120, true)] {
        let mut leader = start_at_rest();
        leader.follow(None, false);
        leader.now += Duration::from_secs(seconds);
        leader.follow(None, false);

        assert_eq!(leader.certificates.take_unused(IP), is_unused);
        assert!(!leader.certificates.take_unused(IP));
    }
}

#[test]
fn the_row_of_a_released_ip_goes_after_two_minutes() {
    let mut leader = start_at_rest();
    leader.certificates.remove_pod(IP, pod_ip(1));

    for (seconds, rows) in [(0, 1), (119, 1), (120, 0)] {
        let now = leader.now + Duration::from_secs(seconds);
        leader
            .certificates
            .follow_hosts(&BTreeMap::new(), false, now);
        leader.store();
        assert_eq!(leader.rows.len(), rows, "after {seconds} s");
    }
}
