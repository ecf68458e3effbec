//! List output, and `--watch`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use holdfast_api::client::Watch;
use holdfast_api::{Client, ClientError, v1};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use super::arguments::{ClientArguments, Reading};
use super::output::{self, Format, Items, ToJson};
use super::table::Table;
use crate::failure::Failure;

/// The minimum interval between two reads of a watched list.
const AGAIN: Duration = Duration::from_millis(250);

/// The table form of a list's items.
pub trait ListView: ToJson {
    /// The columns.
    const HEADERS: &'static [&'static str];
    /// The column that changes all the time, if there is one. `--watch` prints no line for that alone.
    const METER: Option<&'static str> = None;
    /// How often `--watch` reads a list that changes without the ledger.
    const REFRESH: Option<Duration> = None;

    /// The item's name, unique in the list.
    fn id(&self) -> String;

    /// The item's rows, each with a cell for every column.
    fn lines(&self) -> Vec<Vec<String>>;

    /// An extra table that `get` prints below the item.
    fn details(&self) -> Option<Table> {
        None
    }
}

/// A list with its response header.
pub type Fetched<T> = Result<(v1::Header, Vec<T>), ClientError>;

/// Options of every list.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct ListOptions {
    #[command(flatten)]
    pub reading: Reading,
    /// Keep running and print changes, at most four times per second
    ///
    /// With -o json, each line has a `change` (present, changed or gone) and an `item`, which for gone is the name.
    #[arg(short, long)]
    pub watch: bool,
    /// Print the table without its header line
    #[arg(long)]
    no_headers: bool,
    /// List all namespaces, which is the default
    #[arg(short = 'A', long)]
    all_namespaces: bool,
}

pub fn table<T: ListView>(items: &[T]) -> Table {
    let mut table = Table::new(T::HEADERS);
    items.iter().flat_map(T::lines).for_each(|line| table.push(line));
    table
}

/// Prints the result of `get`.
pub fn get<T: ListView>(
    arguments: &ClientArguments,
    reading: Reading,
    (kind, name): (&str, &str),
    (header, items): (v1::Header, Vec<T>),
) -> Result<(), Failure> {
    reading.remark(&header);
    if items.is_empty() {
        return Err(ClientError::NotFound { kind: kind.to_owned(), name: name.to_owned() }.into());
    }
    if !arguments.for_people() {
        return output::value(arguments.output, &Items::new(&header, &items));
    }
    output::say(table(&items))?;
    items.iter().filter_map(T::details).try_for_each(|details| output::say(format_args!("\n{details}")))
}

/// Fetches and prints a list, and with `--watch` its changes.
pub async fn list<T: ListView>(
    arguments: &ClientArguments,
    options: ListOptions,
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let first = fetch(&client).await?;
    show(arguments, options, &client, first, fetch).await
}

/// Prints a fetched list, and with `--watch` its changes.
pub async fn show<T: ListView>(
    arguments: &ClientArguments,
    options: ListOptions,
    client: &Client,
    (header, items): (v1::Header, Vec<T>),
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    options.reading.remark(&header);
    let table = table(&items);
    let mut widths = table.widths(&[]);
    match arguments.output {
        Format::Table if items.is_empty() && !options.watch => output::remark("none found"),
        Format::Table if items.is_empty() && options.no_headers => {}
        Format::Table => output::say(table.text(&widths, !options.no_headers))?,
        Format::Json if options.watch => {
            items.iter().try_for_each(|item| Seen { change: "present", item: item.to_json() }.print(Format::Json))?;
        }
        format => output::value(format, &Items::new(&header, &items))?,
    }
    if !options.watch {
        return Ok(());
    }
    output::until_closed();
    let mut shown = by_id(&items);
    let mut seen = header.revision;
    let mut watch = client.watch(v1::WatchRequest { after_revision: Some(seen), ..v1::WatchRequest::default() });
    loop {
        match T::REFRESH {
            Some(period) => tokio::time::sleep(period).await,
            None => changed(&mut watch, seen).await?,
        }
        let (header, items) = fetch(client).await?;
        seen = header.revision;
        widths = follow(arguments.output, &shown, &items, &widths)?;
        shown = by_id(&items);
    }
}

/// Waits for a change after revision `seen`.
async fn changed(watch: &mut Watch, seen: u64) -> Result<(), ClientError> {
    let again = Instant::now() + AGAIN;
    while watch.next().await?.changes.last().is_none_or(|change| change.revision <= seen) {}
    // Coalesce changes that follow soon into the same read.
    while Instant::now() < again
        && let Ok(next) = timeout_at(again, watch.next()).await
    {
        next?;
    }
    Ok(())
}

/// An item's cells without the volatile column, for detecting changes.
fn compared<T: ListView>(item: &T) -> Vec<Vec<String>> {
    let without_meter = |line: Vec<String>| -> Vec<String> {
        line.into_iter().zip(T::HEADERS).filter(|(_, name)| Some(**name) != T::METER).map(|(cell, _)| cell).collect()
    };
    item.lines().into_iter().map(without_meter).collect()
}

fn by_id<T: ListView>(items: &[T]) -> BTreeMap<String, Vec<Vec<String>>> {
    items.iter().map(|item| (item.id(), compared(item))).collect()
}

/// Prints the items that differ from the previous list. Returns the new column widths.
fn follow<T: ListView>(
    format: Format,
    shown: &BTreeMap<String, Vec<Vec<String>>>,
    items: &[T],
    widths: &[usize],
) -> Result<Vec<usize>, Failure> {
    let mut table = Table::new(T::HEADERS);
    for item in items.iter().filter(|item| shown.get(&item.id()) != Some(&compared(*item))) {
        if format != Format::Table {
            Seen { change: "changed", item: item.to_json() }.print(format)?;
        }
        item.lines().into_iter().for_each(|line| table.push(line));
    }
    let ids: BTreeSet<String> = items.iter().map(ListView::id).collect();
    let widths = table.widths(widths);
    let text = table.text(&widths, false);
    if format == Format::Table && !text.is_empty() {
        output::say(text)?;
    }
    for id in shown.keys().filter(|id| !ids.contains(*id)) {
        match format {
            Format::Table => output::say_line(format_args!("{id}   gone"))?,
            format => Seen { change: "gone", item: id }.print(format)?,
        }
    }
    Ok(widths)
}

/// One `--watch` event in JSON or YAML.
#[derive(Serialize)]
struct Seen<T> {
    change: &'static str,
    item: T,
}

impl<T: Serialize> Seen<T> {
    fn print(&self, format: Format) -> Result<(), Failure> {
        output::next_value(format, self)
    }
}
