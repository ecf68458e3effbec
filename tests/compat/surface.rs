//! What the last release's manual shows keeps working. Each name is one line of `surface.txt`.
//!
//! A line may be deleted there if users gain by it, and the changelog has the upgrade step.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use holdfast_test_support::metrics::list;
use holdfast_test_support::{LocalCluster, ROOT};
use prost_reflect::DescriptorPool;
use serde_json::{Value, json};

const CLIENT_API: &str = "holdfast.v1";

type Lines = BTreeSet<String>;

fn command_line(command: &clap::Command, path: &str, lines: &mut Lines) {
    lines.insert(format!("subcommand {path}"));
    for argument in command.get_arguments() {
        let name = match (argument.get_long(), argument.get_index()) {
            (Some(long), _) => format!("{path} --{long}"),
            (None, index) => format!("{path} #{}", index.unwrap_or_default()),
        };
        lines.extend(
            argument
                .get_short()
                .map(|short| format!("flag {name} -{short}")),
        );
        lines.extend(
            argument
                .get_all_aliases()
                .into_iter()
                .flatten()
                .map(|alias| format!("flag {path} --{alias}")),
        );
        lines.extend(
            argument
                .get_possible_values()
                .iter()
                .map(|it| format!("value {name} {}", it.get_name())),
        );
        lines.extend(
            argument
                .get_env()
                .map(|variable| format!("variable {path} {}", variable.display())),
        );
        // Clap does not know the variables that a subcommand reads by itself, but the help names
        // them.
        let help = argument.get_help().map_or_default(ToString::to_string);
        let words = help.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        lines.extend(
            words
                .filter(|word| word.starts_with("HOLDFAST_"))
                .map(|word| format!("variable {path} {word}")),
        );
        lines.insert(format!("flag {name}"));
    }
    for below in command
        .get_subcommands()
        .filter(|it| it.get_name() != "help")
    {
        for name in below.get_all_aliases().chain([below.get_name()]) {
            command_line(below, &format!("{path} {name}"), lines);
        }
    }
}

/// `-o json` prints the messages with their fields' JSON names, so these are part of each line.
fn protobuf(lines: &mut Lines) {
    let pool = DescriptorPool::decode(holdfast_api::FILE_DESCRIPTOR_SET).expect("descriptors");
    for message in pool
        .all_messages()
        .filter(|it| it.package_name() == CLIENT_API)
    {
        lines.extend(message.fields().map(|field| {
            let name = field.full_name();
            let number = field.number();
            let json = field.json_name();
            format!(
                "field {name} = {number} {:?} {:?} {json}",
                field.cardinality(),
                field.kind()
            )
        }));
    }
    for kind in pool
        .all_enums()
        .filter(|it| it.package_name() == CLIENT_API)
    {
        lines.extend(
            kind.values()
                .map(|value| format!("enum {} = {}", value.full_name(), value.number())),
        );
    }
    for service in pool.services().filter(|it| it.package_name() == CLIENT_API) {
        lines.extend(service.methods().map(|it| {
            let stream = |streams| if streams { "stream " } else { "" };
            let input = stream(it.is_client_streaming());
            let output = stream(it.is_server_streaming());
            format!(
                "rpc {}({input}{}) {output}{}",
                it.full_name(),
                it.input().name(),
                it.output().name()
            )
        }));
    }
}

fn metrics(lines: &mut Lines) {
    for metric in list::metrics() {
        let name = metric.name();
        lines.insert(format!("metric {name} {}", metric.kind()));
        for (label, values) in &metric.labels {
            lines.insert(format!("label {name} {label}"));
            lines.extend(
                values
                    .iter()
                    .map(|value| format!("label {name} {label}={value}")),
            );
        }
    }
    lines.extend(list::alerts().map(|alert| format!("alert {}", alert.name)));
}

/// The fields of a schema.
fn schema(path: &str, node: &Value, lines: &mut Lines) {
    lines.insert(format!("{path} {}", node["type"].as_str().unwrap_or("any")));
    lines.extend(
        node["enum"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|value| format!("{path} = {value}")),
    );
    for (name, below) in node["properties"].as_object().into_iter().flatten() {
        schema(&format!("{path}.{name}"), below, lines);
    }
    if node["items"].is_object() {
        schema(&format!("{path}[]"), &node["items"], lines);
    }
}

fn crds(lines: &mut Lines) {
    let yaml = holdfast_k8s_objects::crds::yaml(None).expect("they can be written");
    for crd in serde_saphyr::from_multiple::<Value>(&yaml).expect("YAML") {
        let name = crd["metadata"]["name"].as_str().expect("a name");
        let short_names = crd["spec"]["names"]["shortNames"]
            .as_array()
            .into_iter()
            .flatten();
        lines.extend(short_names.map(|short| format!("crd {name} short name {short}")));
        for version in crd["spec"]["versions"].as_array().expect("versions") {
            let path = format!("crd {name}/{} ", version["name"].as_str().expect("a name"));
            schema(&path, &version["schema"]["openAPIV3Schema"], lines);
        }
    }
}

/// The documented reasons. The tests of `k8s-bridge/objects` check that they are exactly those of the
/// code.
fn events_and_conditions(lines: &mut Lines) {
    let text = fs::read_to_string(Path::new(ROOT).join("k8s-bridge/objects/src/reasons/list.yaml"))
        .expect("reads");
    let list: Value = serde_saphyr::from_str(&text).expect("YAML");
    for row in list
        .as_object()
        .expect("sections")
        .values()
        .flat_map(|rows| rows.as_array().expect("rows"))
    {
        let reason = row["reason"].as_str().expect("a reason");
        lines.extend(
            row["condition"]
                .as_str()
                .map(|condition| format!("condition {condition}")),
        );
        if let Some(kind) = row["type"].as_str() {
            lines.insert(format!("event {reason} {kind}"));
        } else if !reason.contains(' ') {
            // A reason of several words is a link to another section.
            lines.insert(format!("reason {reason}"));
        }
    }
}

/// The constants in our API group, read from the source because some are private. They include what
/// the bridge only writes, such as the annotation of its Lease.
fn qualified_names(path: &Path, lines: &mut Lines) {
    if path.is_dir() {
        for entry in path.read_dir().expect("a directory") {
            qualified_names(&entry.expect("an entry").path(), lines);
        }
    } else if path.extension().is_some_and(|it| it == "rs") {
        let source = fs::read_to_string(path).expect("text");
        let names = source.lines().filter_map(|line| {
            line.split_once(": &str = \"holdfast.dev/")?
                .1
                .strip_suffix("\";")
        });
        lines.extend(names.map(|name| format!("name holdfast.dev/{name}")));
    }
}

fn chart_values(path: &str, value: &Value, lines: &mut Lines) {
    for (name, below) in value.as_object().into_iter().flatten() {
        lines.insert(format!("{path}.{name}"));
        chart_values(&format!("{path}.{name}"), below, lines);
    }
}

fn files(path: &str, lines: &mut Lines) {
    let here = Path::new(ROOT).join(path);
    lines.insert(format!("path {path}"));
    if here.is_dir() && !here.is_symlink() {
        for entry in here.read_dir().expect("a directory") {
            files(
                &format!("{path}/{}", entry.expect("an entry").file_name().display()),
                lines,
            );
        }
    }
}

fn surface() -> Lines {
    let mut lines = Lines::new();
    let mut command = holdfast_cli::command();
    command.build();
    command_line(&command, "holdfast", &mut lines);
    protobuf(&mut lines);
    metrics(&mut lines);
    crds(&mut lines);
    lines.extend(
        holdfast_k8s_translate::annotations::names().map(|name| format!("annotation {name}")),
    );
    qualified_names(&Path::new(ROOT).join("k8s-bridge"), &mut lines);
    events_and_conditions(&mut lines);
    let values = fs::read_to_string(Path::new(ROOT).join("deploy/chart/values.yaml"))
        .expect("the chart's values");
    chart_values(
        "chart ",
        &serde_saphyr::from_str(&values).expect("YAML"),
        &mut lines,
    );
    files("deploy", &mut lines);
    lines
}

/// The text of all pages below a path.
fn read_pages(path: &Path) -> String {
    if path.is_dir() {
        let entries = path.read_dir().expect("a directory");
        entries
            .map(|entry| read_pages(&entry.expect("an entry").path()))
            .collect()
    } else if path.extension().is_some_and(|extension| extension == "md") {
        fs::read_to_string(path).expect("text")
    } else {
        String::new()
    }
}

/// The reference has all other kinds of names, because it is generated from the same sources.
fn write_documented(lines: &Lines, file: &Path) {
    let manual = ["README.md", "docs"].map(|path| read_pages(&Path::new(ROOT).join(path)));
    let manual = manual.concat();
    let is_documented = |line: &&str| match line.split_once(' ') {
        Some(("path" | "name", name)) => {
            let is_base = Path::new(ROOT).join(name).join("kustomization.yaml");
            manual.contains(name) || is_base.exists()
        }
        _ => true,
    };

    let documented = lines.iter().map(String::as_str).filter(is_documented);
    fs::write(file, documented.collect::<Vec<_>>().join("\n") + "\n").expect("writes");
}

#[test]
fn no_documented_name_of_the_last_release_is_gone() {
    let now = surface();
    // `cargo xtask record` sets this.
    if let Some(new) = std::env::var_os("HOLDFAST_RECORD") {
        write_documented(&now, &Path::new(&new).join("surface.txt"));
    }

    let file = crate::locate_release(crate::LAST_RELEASE).join("surface.txt");
    let released = fs::read_to_string(file).expect("it is recorded");
    let gone: Vec<&str> = released
        .lines()
        .filter(|line| !now.contains(*line))
        .collect();
    assert!(gone.is_empty(), "the last release has these: {gone:#?}");
}

/// The manual's page on the Rust crates shows these.
#[tokio::test]
#[allow(clippy::field_reassign_with_default, reason = "the page does so")]
async fn the_documented_rust_items_work() {
    use holdfast_statemachine::command::PoolOptions;

    let mut options = PoolOptions::default();
    options.is_floating = true;
    assert_ne!(options, PoolOptions::default());

    let cluster = LocalCluster::start(1, &[]);
    let client = holdfast_api::Client::new(&cluster.endpoints).expect("an endpoint");
    let status = client.status(holdfast_api::v1::StatusRequest {}).await;
    assert_eq!(status.expect("it answers").name, "a");
}

#[test]
fn every_released_key_of_the_cni_configuration_is_read() {
    let ipam = holdfast_cni::Ipam::read(&json!({
        "type": "holdfast-ipam",
        "agentDir": "/var/lib/holdfast-agent",
        "pools": ["pods"],
        "routes": [{"dst": "0.0.0.0/0", "gw": "10.0.0.1", "mtu": 1400}],
        "dns": {"nameservers": ["10.0.0.2"], "domain": "example", "search": ["example"], "options": ["ndots:1"]},
        "resolvConf": "/etc/resolv.conf",
    }));
    let ipam = ipam.expect("it was valid");
    assert_eq!(
        (ipam.pools, ipam.routes.len(), ipam.resolv_conf),
        (vec!["pods".to_owned()], 1, Some("/etc/resolv.conf".into()))
    );
}
