//! `holdfast explain`.

use clap::Args;
use holdfast_api::{Client, ClientError, v1};

use super::arguments::{ClientArguments, Reading};
use super::list_view;
use super::output::{self, Items};
use super::table::Table;
use crate::failure::Failure;

/// The words for kinds, and the kinds as the contract names them.
const KINDS: [(&str, &str); 10] = [
    ("address", "Address"),
    ("pool", "Pool"),
    ("ippool", "IPPool"),
    ("externalippool", "ExternalIPPool"),
    ("statefulset", "StatefulSet"),
    ("reservation", "StatefulSet"),
    ("pod", "Pod"),
    ("egress", "Egress"),
    ("node", "Node"),
    ("owner", "Owner"),
];

/// See `holdfast explain --help`.
#[derive(Args, Clone, Debug)]
pub struct ExplainArgs {
    /// An address, or the name of a pool, StatefulSet, Pod, Egress, Node or owner; a kind before it narrows the search
    #[arg(value_name = "NAME", num_args = 1..=2, required = true)]
    what: Vec<String>,
    #[command(flatten)]
    reading: Reading,
}

/// Asks for everything that has a name; of one kind, unless `kind` is empty.
pub async fn fetch(
    client: &Client,
    what: &str,
    kind: &str,
    reading: Reading,
) -> Result<v1::ExplainResponse, ClientError> {
    let (what, kind) = (what.to_owned(), kind.to_owned());
    client.explain(v1::ExplainRequest { read: Some(reading.read()), what, kind }).await
}

/// One explanation, for people.
pub fn text(it: &v1::Explanation) -> String {
    let mut text = it.text.clone();
    if !it.nodes.is_empty() {
        let mut table = Table::new(&["  NODE", "ANSWER"]);
        it.nodes.iter().for_each(|it| table.push(vec![format!("  {}", it.node), it.answer.clone()]));
        text = format!("{text}\n{table}");
    } else if !it.pools.is_empty() {
        text = format!("{text}\n{}", list_view::table(&it.pools));
    }
    if !it.addresses.is_empty() && it.kind != "Address" {
        text = format!("{text}\n{}", list_view::table(&it.addresses));
    }
    text
}

/// Asks, and prints the answer.
pub async fn print(arguments: &ClientArguments, what: &str, kind: &str, reading: Reading) -> Result<(), Failure> {
    let answer = fetch(&arguments.client().await?, what, kind, reading).await?;
    let header = answer.header.unwrap_or_default();
    reading.remark(&header);
    if !arguments.for_people() {
        return output::value(arguments.output, &Items::new(&header, &answer.items));
    }
    output::say(answer.items.iter().map(text).collect::<Vec<_>>().join("\n\n"))
}

/// Runs the verb.
pub async fn run(arguments: &ClientArguments, args: ExplainArgs) -> Result<(), Failure> {
    let (kind, what) = match args.what.as_slice() {
        [kind, what] => {
            let known = KINDS.iter().find(|(word, _)| kind.eq_ignore_ascii_case(word)).map(|(_, kind)| *kind);
            let words = || KINDS.map(|(word, _)| word).join(", ");
            (known.ok_or_else(|| Failure::Usage(format!("{kind:?} is not a kind; the kinds are {}", words())))?, what)
        }
        what => ("", &what[0]),
    };
    print(arguments, what, kind, args.reading).await
}
