//! What keeps clients from a floating IP that its Node hosts.

use std::io::ErrorKind;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    FLOATING, HOMES, create_set, expect_inbound, expect_working, list_inbound, read_hosted,
    start_ordinal,
};
use holdfast_e2e::lab::host::Host::{Node, Outside, Pod};
use holdfast_e2e::lab::host::{V4, V6, ip};
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::wait::until;

use crate::parties::add_rule;

/// Waits until the message of `Hosted` has or lacks these words. The condition must stay true.
#[track_caller]
fn expect_warning(lab: &Lab, words: &str, is_shown: bool, send_traffic: impl Fn()) {
    let read_message = || {
        send_traffic();
        let hosted = read_hosted(lab);
        assert_eq!(hosted["status"], "True", "{hosted}");
        hosted["message"].to_string()
    };
    until(
        &format!("Hosted shows {words:?}: {is_shown}"),
        read_message,
        |message| message.contains(words) == is_shown,
    );
}

pub fn a_service_never_leads_from_the_ip_to_its_node(lab: &mut Lab) {
    create_set(lab);
    start_ordinal(lab, HOMES[1]);
    expect_working(lab, HOMES[1]);

    for (family, keyword, service, any) in [
        (V4, "ip", "10.96.0.50", "0.0.0.0"),
        (V6, "ip6", "fd96::50", "::"),
    ] {
        let dnat = format!(
            "{keyword} daddr {service} dnat {keyword} to {}",
            FLOATING[family]
        );
        for (client, hook) in [(Pod(2, 'a'), "prerouting"), (Node(2), "output")] {
            add_rule(
                lab,
                Node(2),
                "inet proxy",
                &format!("nat hook {hook} priority -100"),
                &dnat,
            );
            let to_node = Route::to(client, Node(2), ip(any)).dialling(ip(service), PORT);

            let connect = || {
                to_node
                    .tcp()
                    .expect_err("the Node's listener is not reached")
                    .kind()
            };
            until(&format!("{to_node:?} is refused"), connect, |kind| {
                *kind == ErrorKind::ConnectionRefused
            });

            let [sender, listener] = to_node.udp_sockets(PORT).expect("two sockets");
            sender.send_to(b"service", to_node.dials).expect("sends");
            sender
                .send_to(b"x", (Node(2).addresses()[family], PORT))
                .expect("sends");
            assert_eq!(listener.recv(&mut [0; 8]).ok(), Some(1));
            lab.undo_last_change();
        }
    }
}

pub fn a_firewall_that_drops_inbound_connections_is_named(lab: &mut Lab) {
    let home = HOMES[1];
    create_set(lab);
    start_ordinal(lab, home);
    expect_working(lab, home);

    for (family, program) in [(V4, "iptables"), (V6, "ip6tables")] {
        add_rule(
            lab,
            Node(2),
            "inet host",
            "filter hook forward priority 0",
            "iifname eth0 ct state new drop",
        );

        // The connections of Pods and of the Node itself pass, which must not hide the fault.
        let connect = || {
            for client in [Outside, Pod(2, 'a'), Node(2)] {
                drop(list_inbound(client, home)[family].tcp());
            }
        };
        let remedy = format!("{program} -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT");
        expect_warning(lab, &remedy, true, connect);
        assert_eq!(lab.replicas.warnings(2, &[&remedy]).len(), 1);

        lab.undo_last_change();
        expect_warning(lab, &remedy, false, connect);
    }
}

pub fn a_bridge_without_hairpin_mode_is_named(lab: &mut Lab) {
    let home = HOMES[0];
    create_set(lab);
    start_ordinal(lab, home);
    expect_working(lab, home);

    list_inbound(home, home)[V4].expect_dropped();
    expect_warning(lab, "hairpinMode", true, || ());

    let set_hairpin = "bridge link set dev pod1b hairpin";
    lab.change(
        Node(1),
        &format!("{set_hairpin} on"),
        &format!("{set_hairpin} off"),
    );
    expect_inbound(home, home, FLOATING);
    expect_warning(lab, "hairpinMode", false, || ());
}
