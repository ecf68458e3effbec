//! The fields of `-o json`, from the `.proto` files and their comments.

use std::collections::BTreeMap;

use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::{assert_page, code, prose, table};

/// Subcommands, the place in their output, and the message that is printed there.
const OUTPUTS: [(&str, &str, &str); 24] = [
    (
        "every `list`, `get`, `explain` and `history` of the ledger",
        "header",
        "Header",
    ),
    ("`pool`", "items[]", "Pool"),
    (
        "`reservation list`, `reservation get`",
        "items[]",
        "Reservation",
    ),
    ("`egress`", "items[]", "Egress"),
    (
        "`egress`, with the egress gateway",
        "items[].addresses[].realised",
        "RealisedAddress",
    ),
    ("`node list`, `node get`, `node load`", "items[]", "Node"),
    (
        "the same, with the egress gateway",
        "items[].session",
        "NodeSession",
    ),
    ("`node attachments`", "items[]", "Attachment"),
    ("`grant list`", "items[]", "HeldAddress"),
    ("`explain`, `grant get`", "items[]", "Explanation"),
    (
        "`explain` of a Pod, with the egress gateway",
        "items[].egress",
        "PodEgress",
    ),
    ("`history`", "items[]", "Interval"),
    ("`history`", "coverage", "HistoryCoverage"),
    ("`watch`, one value per line", ".", "Change"),
    ("`settings get`", "settings", "Settings"),
    (
        "`apply`, `grant`, `drain` and other writes to the ledger",
        "results[]",
        "CommandResult",
    ),
    (
        "`--dry-run`, which also sets `dryRun`: the state that it began with",
        "header",
        "Header",
    ),
    (
        "`--dry-run`: what `watch` would print",
        "changes[]",
        "Change",
    ),
    ("`member`", ".", "MemberListResponse"),
    ("`leader transfer`", ".", "LeaderTransferResponse"),
    ("`status`", "items[]", "StatusResponse"),
    ("`check`", "items[]", "CheckResponse"),
    (
        "`check`, for the operator role or higher",
        "group",
        "CompareResponse",
    ),
    ("`snapshot take`", "items[]", "SnapshotResponse"),
];

fn link(message: &str) -> String {
    format!("[{message}](#{})", message.to_lowercase())
}

/// The table of what each subcommand prints.
fn outputs() -> String {
    let rows = OUTPUTS
        .map(|(subcommands, path, message)| [subcommands.to_owned(), code(path), link(message)]);
    table(["Subcommand", "Path", "Type"], rows)
}

/// The comment above the element at this path of a file.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let source = file
        .file_descriptor_proto()
        .source_code_info
        .as_ref()
        .expect("the descriptors have comments");
    let location = source
        .location
        .iter()
        .find(|location| location.path == path);
    prose(
        location
            .and_then(|location| location.leading_comments.as_deref())
            .unwrap_or_default(),
    )
}

fn row(field: &FieldDescriptor) -> [String; 3] {
    let kind = match field.kind() {
        Kind::Message(_) if field.is_map() => "map".to_owned(),
        Kind::Message(message) => link(message.name()),
        Kind::String | Kind::Bytes | Kind::Enum(_) => "string".to_owned(),
        Kind::Bool => "boolean".to_owned(),
        _ => "number".to_owned(),
    };
    let list = field.is_list().then_some("list of ");
    let optional = field.supports_presence().then_some(", optional");
    let kind = format!(
        "{}{kind}{}",
        list.unwrap_or_default(),
        optional.unwrap_or_default()
    );
    [
        code(field.json_name()),
        kind,
        comment(&field.parent_file(), field.path()),
    ]
}

/// Adds the section of a message, and those of the messages in its fields.
fn add(message: &MessageDescriptor, sections: &mut BTreeMap<String, String>) {
    let fields = table(
        ["Field", "Type", "Description"],
        message.fields().map(|field| row(&field)),
    );
    let mut blocks = vec![
        format!("### {}", message.name()),
        comment(&message.parent_file(), message.path()),
        fields,
    ];
    blocks.retain(|block| !block.is_empty());
    if sections
        .insert(message.name().to_owned(), blocks.join("\n\n"))
        .is_none()
    {
        for field in message.fields().filter(|field| !field.is_map()) {
            if let Kind::Message(inner) = field.kind() {
                add(&inner, sections);
            }
        }
    }
}

/// A section for each message that is printed, by name.
fn messages() -> String {
    let pool = DescriptorPool::decode(holdfast_api::FILE_DESCRIPTOR_SET).expect("descriptors");
    let mut sections = BTreeMap::new();
    for (_, _, name) in OUTPUTS {
        add(
            &pool
                .get_message_by_name(&format!("holdfast.v1.{name}"))
                .expect(name),
            &mut sections,
        );
    }
    sections.into_values().collect::<Vec<_>>().join("\n\n")
}

#[test]
fn the_page_is_current() {
    let page = format!(
        include_str!("json.md.in"),
        outputs = outputs(),
        messages = messages(),
    );
    assert_page("json", &page);
}
