//! List output, and `--watch`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use holdfast_api::client::Watch;
use holdfast_api::{Client, ClientError, v1};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::arguments::{ClientArguments, ReadOptions};
use super::output::{self, Format, Items, ToJson};
use super::table::Table;
use crate::failure::Failure;

/// The minimum interval between two reads of a watched list.
const REREAD_INTERVAL: Duration = Duration::from_millis(250);
/// A watched list with `--stale` leaves a replica that is this stale, as a watch does.
const STALENESS_MAX: Duration = Duration::from_secs(10);
/// The pause before such a list is read from the next endpoint.
const OUTDATED_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The table form of a list's items.
pub trait ListView: ToJson {
    /// All columns, as `-o wide` shows them.
    const HEADERS: &'static [&'static str];
    /// The columns without `-o wide`, which fit a terminal of 120. Only the last can be folded, so
    /// no other may have a text of any length.
    const DEFAULT_HEADERS: &'static [&'static str] = Self::HEADERS;
    /// The column that changes all the time, if there is one. `--watch` prints no line for that
    /// alone.
    const VOLATILE_COLUMN: Option<&'static str> = None;
    /// The same for the counters and timers in its JSON.
    const VOLATILE_FIELDS: &'static [&'static str] = &[];
    /// How often `--watch` reads a list that changes without the ledger.
    const REFRESH: Option<Duration> = None;

    /// The item's name, unique in the list.
    fn id(&self) -> String;

    /// The item's rows, each with a cell for every column.
    fn rows(&self) -> Vec<Vec<String>>;

    /// The tables that `get` prints below the item.
    fn details(&self) -> Vec<Table> {
        Vec::new()
    }
}

/// A list with its response header.
pub type Fetched<T> = Result<(v1::Header, Vec<T>), ClientError>;

/// Options of every list.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct ListOptions {
    #[command(flatten)]
    pub reading: ReadOptions,
    /// Keep running and print changes, at most four times per second
    ///
    /// With -o json, each line has a `change` (present, changed or gone), the item's `name`, and an
    /// `item`, which for gone is that name.
    #[arg(short, long)]
    pub watch: bool,
    /// Print the table without its header line
    #[arg(long)]
    no_headers: bool,
    /// List all namespaces, which is the default
    #[arg(short = 'A', long)]
    all_namespaces: bool,
}

fn select_headers<T: ListView>(format: Format) -> &'static [&'static str] {
    if format == Format::Wide {
        T::HEADERS
    } else {
        T::DEFAULT_HEADERS
    }
}

pub fn build_table<'a, T: ListView + 'a>(
    items: impl IntoIterator<Item = &'a T>,
    format: Format,
) -> Table {
    let mut table = Table::new(T::HEADERS);
    items
        .into_iter()
        .flat_map(T::rows)
        .for_each(|line| table.push(line));
    table.select_columns(select_headers::<T>(format))
}

/// Prints the result of `get`.
pub fn print_item<T: ListView>(
    arguments: &ClientArguments,
    reading: ReadOptions,
    (kind, name): (&str, &str),
    (header, items): (v1::Header, Vec<T>),
) -> Result<(), Failure> {
    reading.print_staleness(&header);
    if items.is_empty() {
        return Err(ClientError::NotFound {
            kind: kind.to_owned(),
            name: name.to_owned(),
        }
        .into());
    }
    if !arguments.is_table_output() {
        return output::print_value(arguments.output, &Items::new(&header, &items));
    }
    output::print_view(build_table(&items, arguments.output))?;
    items
        .iter()
        .flat_map(T::details)
        .try_for_each(|details| output::print_view(format_args!("\n{details}")))
}

/// Fetches and prints a list, and with `--watch` its changes.
pub async fn fetch_and_print<T: ListView>(
    arguments: &ClientArguments,
    options: ListOptions,
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let first = fetch(&client).await?;
    print_and_watch(arguments, options, &client, first, fetch).await
}

/// Prints a fetched list, and with `--watch` its changes.
pub async fn print_and_watch<T: ListView>(
    arguments: &ClientArguments,
    options: ListOptions,
    client: &Client,
    (header, items): (v1::Header, Vec<T>),
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    options.reading.print_staleness(&header);
    let table = build_table(&items, arguments.output);
    let mut widths = table.column_widths(&[]);
    match arguments.output {
        Format::Table | Format::Wide => {
            if items.is_empty() && !options.watch {
                output::eprint_line("none found");
            } else if !items.is_empty() || !options.no_headers {
                output::print_view(table.render(&widths, !options.no_headers))?;
            }
        }
        Format::Json if options.watch => {
            items.iter().try_for_each(|item| {
                WatchEvent {
                    change: "present",
                    name: &item.id(),
                    item: item.to_json(),
                }
                .print(Format::Json)
            })?;
        }
        format => output::print_value(format, &Items::new(&header, &items))?,
    }
    if !options.watch {
        return Ok(());
    }

    output::exit_on_closed_stdout();
    let mut previous = index_by_id(arguments.output, &items);
    let mut seen = header.revision;
    let mut watch = client.watch(v1::WatchRequest {
        after_revision: Some(seen),
        ..v1::WatchRequest::default()
    });

    let mut was_outdated = false;
    loop {
        match T::REFRESH {
            Some(period) => tokio::time::sleep(period).await,
            // The change that the last read has missed is still to be shown.
            None if was_outdated => tokio::time::sleep(OUTDATED_RETRY_INTERVAL).await,
            None => seen = await_change(&mut watch, seen).await?,
        }

        let (header, items) = fetch(client).await?;
        let is_cut_off = is_from_cut_off_replica(options.reading, &header);
        if is_cut_off && !was_outdated {
            options.reading.print_staleness(&header);
        }

        let is_behind = options.reading.stale && header.revision < seen;
        was_outdated = is_cut_off || is_behind;
        if was_outdated {
            client.prefer_next_endpoint();
        }
        // The list never goes back in time.
        if !is_behind {
            seen = header.revision;
            let present = index_by_id(arguments.output, &items);
            widths = print_changes(arguments.output, [&previous, &present], &items, &widths)?;
            previous = present;
        }
    }
}

/// A linearizable read fails at such a replica, but a stale one would succeed for ever.
fn is_from_cut_off_replica(reading: ReadOptions, header: &v1::Header) -> bool {
    reading.stale
        && header
            .stale_by_ms
            .is_none_or(|millis| Duration::from_millis(millis) >= STALENESS_MAX)
}

/// Waits for a change after revision `seen`, and returns its revision.
async fn await_change(watch: &mut Watch, seen: u64) -> Result<u64, ClientError> {
    let again = Instant::now() + REREAD_INTERVAL;
    let mut revision = seen;
    while revision <= seen {
        revision = watch.next().await?.revision;
    }

    // Coalesce changes that follow soon into the same read.
    while Instant::now() < again
        && let Ok(next) = timeout_at(again, watch.next()).await
    {
        revision = next?.revision;
    }
    Ok(revision)
}

/// An item's shown cells without the volatile column, for detecting changes.
fn stable_cells<T: ListView>(item: &T, format: Format) -> Vec<Vec<String>> {
    let shown = select_headers::<T>(format);
    let without_meter = |line: Vec<String>| -> Vec<String> {
        line.into_iter()
            .zip(T::HEADERS)
            .filter(|(_, name)| shown.contains(name) && Some(**name) != T::VOLATILE_COLUMN)
            .map(|(cell, _)| cell)
            .collect()
    };
    item.rows().into_iter().map(without_meter).collect()
}

/// An item's JSON without the volatile fields, for detecting changes.
fn stable_json<T: ListView>(item: &T) -> Value {
    let mut whole = json!(item.to_json());
    let mut pending = vec![&mut whole];
    while let Some(value) = pending.pop() {
        match value {
            Value::Array(items) => pending.extend(items),
            Value::Object(fields) => {
                // A label may have the name of such a field, but is a text.
                fields
                    .retain(|name, it| !(it.is_number() && T::VOLATILE_FIELDS.contains(&&**name)));
                pending.extend(fields.values_mut());
            }
            _ => {}
        }
    }
    whole
}

/// What a format shows of each item.
fn index_by_id<T: ListView>(format: Format, items: &[T]) -> BTreeMap<String, Value> {
    let show = |item: &T| match format {
        Format::Table | Format::Wide => json!(stable_cells(item, format)),
        Format::Json | Format::Yaml => stable_json(item),
    };
    items.iter().map(|item| (item.id(), show(item))).collect()
}

/// Prints the items that differ from the previous list. Returns the new column widths.
fn print_changes<T: ListView>(
    format: Format,
    [previous, present]: [&BTreeMap<String, Value>; 2],
    items: &[T],
    widths: &[usize],
) -> Result<Vec<usize>, Failure> {
    let changed = items.iter().filter(|item| {
        let id = item.id();
        previous.get(&id) != present.get(&id)
    });
    let table = build_table(changed.clone(), format);
    let widths = table.column_widths(widths);

    if !format.is_table() {
        for item in changed {
            WatchEvent {
                change: "changed",
                name: &item.id(),
                item: item.to_json(),
            }
            .print(format)?;
        }
    } else if !table.is_empty() {
        output::print_view(table.render(&widths, false))?;
    }

    for id in previous.keys().filter(|id| !present.contains_key(*id)) {
        match format {
            Format::Table | Format::Wide => output::print_line(format_args!("{id}   gone"))?,
            format => WatchEvent {
                change: "gone",
                name: id,
                item: id,
            }
            .print(format)?,
        }
    }
    Ok(widths)
}

/// One `--watch` event in JSON or YAML.
#[derive(Serialize)]
struct WatchEvent<'a, T> {
    change: &'static str,
    name: &'a str,
    item: T,
}

impl<T: Serialize> WatchEvent<'_, T> {
    fn print(&self, format: Format) -> Result<(), Failure> {
        output::print_stream_value(format, self)
    }
}
