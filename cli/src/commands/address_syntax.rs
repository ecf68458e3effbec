//! Tests that the CLI, gRPC and manifests accept the same IP address syntax.

use clap::Parser;
use holdfast_api::v1;
use holdfast_k8s_manifests as manifests;
use holdfast_k8s_translate as translate;
use holdfast_server::wire::{self, Subject, Wire};
use holdfast_statemachine::{Action, Source};

use super::Verb;
use super::names::reference;

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    _verb: Verb,
}

/// Parses a text at one place that expects an address. The error is the reason for rejecting it.
type AddressParser = Box<dyn Fn(&str) -> Result<(), String>>;

fn address_parser_for_command(words: &'static [&'static str]) -> (String, AddressParser) {
    let parser = move |text: &str| {
        let words = words
            .iter()
            .map(|word| if *word == "ADDRESS" { text } else { word });
        Line::try_parse_from(std::iter::once("holdfast").chain(words))
            .map(drop)
            .map_err(|error| error.to_string())
    };
    (words.join(" "), Box::new(parser))
}

fn grpc_parser(name: &str, command: fn(String) -> v1::command::Action) -> (String, AddressParser) {
    let parser = move |text: &str| {
        let message = v1::Command {
            action: Some(command(text.to_owned())),
        };
        Action::from_message(message)
            .map(drop)
            .map_err(|invalid| invalid.to_string())
    };
    (name.to_owned(), Box::new(parser))
}

fn manifest_parser(name: &str, text: &'static str) -> (String, AddressParser) {
    let parser = move |address: &str| {
        let address = serde_json::Value::from(address).to_string();
        let read = manifests::read_text("x.yaml", &text.replace("ADDRESS", &address))
            .map_err(join_problems)?;
        translate::plan(read.objects(), &Source::Api, None)
            .map(drop)
            .map_err(join_problems)
    };
    (name.to_owned(), Box::new(parser))
}

fn join_problems(problems: impl IntoIterator<Item: ToString>) -> String {
    problems
        .into_iter()
        .map(|problem| problem.to_string())
        .collect::<Vec<_>>()
        .join("; ")
}

#[expect(clippy::too_many_lines, reason = "a table of parsers")]
fn all_parsers() -> Vec<(String, AddressParser)> {
    use v1::command::Action as Kind;
    vec![
        address_parser_for_command(&["grant", "vm", "--pool", "p", "--address", "ADDRESS"]),
        address_parser_for_command(&["grant", "get", "ADDRESS"]),
        address_parser_for_command(&["history", "ADDRESS"]),
        address_parser_for_command(&["explain", "shop/web", "--to", "ADDRESS"]),
        address_parser_for_command(&["watch", "--address", "ADDRESS"]),
        address_parser_for_command(&["pin", "e", "n", "--address", "ADDRESS"]),
        address_parser_for_command(&["unpin", "e", "--address", "ADDRESS"]),
        (
            "wire::address".to_owned(),
            Box::new(|text| {
                wire::address("f", text)
                    .map(drop)
                    .map_err(|it| it.to_string())
            }),
        ),
        (
            "Reference".to_owned(),
            Box::new(|text| {
                Subject::of(reference("Address", text))
                    .map(drop)
                    .map_err(|it| it.to_string())
            }),
        ),
        grpc_parser("Grant", |address| {
            let owner = Some(v1::Owner {
                name: "vm".into(),
                ..v1::Owner::default()
            });
            Kind::Grant(v1::Grant {
                owner,
                kind: "IPPool".into(),
                pools: vec!["p".into()],
                addresses: vec![address],
            })
        }),
        grpc_parser("Pin", |address| {
            Kind::Pin(v1::Pin {
                egress: "e".into(),
                address: Some(address),
                node: "n".into(),
            })
        }),
        grpc_parser("PutEgress", |address| {
            let item = v1::EgressItem {
                pool: Some("p".into()),
                address: Some(address),
            };
            Kind::PutEgress(v1::PutEgress {
                name: "e".into(),
                items: vec![item],
                ..v1::PutEgress::default()
            })
        }),
        grpc_parser("Reserve", |address| {
            let spec = v1::ReserveSpec {
                fixed: vec![address],
                contiguity: "preferred".into(),
                when_scaled: "release".into(),
                when_deleted: "release".into(),
                ..v1::ReserveSpec::default()
            };
            let id = v1::Reference {
                namespace: "db".into(),
                name: "pg".into(),
                ..v1::Reference::default()
            };
            Kind::Reserve(v1::Reserve {
                id: Some(id),
                uid: "u".into(),
                spec: Some(spec),
            })
        }),
        manifest_parser(
            "subnetInfo.gateway",
            "{apiVersion: crd.antrea.io/v1beta1, kind: IPPool, metadata: {name: p}, spec: {ipRanges: [{cidr: \
             10.0.0.0/25}], subnetInfo: {gateway: ADDRESS, prefixLength: 24}}}",
        ),
        manifest_parser(
            "ipRanges[0].start",
            "{apiVersion: crd.antrea.io/v1beta1, kind: ExternalIPPool, metadata: {name: p}, spec: {ipRanges: \
             [{start: ADDRESS, end: 10.0.0.9}], nodeSelector: {}}}",
        ),
        manifest_parser(
            "ipRanges[0].end",
            "{apiVersion: crd.antrea.io/v1beta1, kind: ExternalIPPool, metadata: {name: p}, spec: {ipRanges: \
             [{start: 10.0.0.2, end: ADDRESS}], nodeSelector: {}}}",
        ),
        manifest_parser(
            "egressIP",
            "{apiVersion: crd.antrea.io/v1beta1, kind: Egress, metadata: {name: e}, spec: {appliedTo: {}, \
             externalIPPool: p, egressIP: ADDRESS}}",
        ),
        manifest_parser(
            "egressIPs[0]",
            "{apiVersion: crd.antrea.io/v1beta1, kind: Egress, metadata: {name: e}, spec: {appliedTo: {}, \
             externalIPPools: [p], egressIPs: [ADDRESS]}}",
        ),
        manifest_parser(
            "pod-ips",
            "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: s}, spec: {replicas: 1, template: {metadata: \
             {annotations: {ipam.antrea.io/ippools: p, ipam.antrea.io/pod-ips: ADDRESS}}}}}",
        ),
    ]
}

#[test]
fn cli_grpc_and_manifests_accept_the_same_address_syntax() {
    for (name, parser) in all_parsers() {
        assert_eq!(parser("10.0.0.5"), Ok(()), "{name}");
        for (text, why) in [
            ("::ffff:10.0.0.5", "write 10.0.0.5"),
            ("::ffff:a00:5", "write 10.0.0.5"),
            ("10.0.0.5/24", "write 10.0.0.5"),
            ("fe80::5%eth0", "write fe80::5"),
            ("10.0.0.256", "address"),
            ("10.0.0.05", "address"),
            ("10.0.0.5 10.0.0.6", "address"),
            ("web", "address"),
        ] {
            let refused = parser(text).expect_err(&format!("{name}: {text:?} is taken"));
            assert!(
                refused.contains(text) && refused.contains(why),
                "{name}: {text:?}: {refused}"
            );
        }
    }
}
