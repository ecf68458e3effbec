//! `holdfast settings`.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use holdfast_api::v1::{self, command::Action};
use holdfast_k8s_translate::duration;
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::rules::FLOOR;
use serde::Serialize;

use super::arguments::{ClientArguments, ReadOptions};
use super::output::{self, Json};
use super::proposal::{Target, WithDryRun, is_refused};
use super::table::Table;
use crate::failure::Failure;

/// The placement policies for egress IPs.
pub const POLICIES: [&str; 3] = ["sticky", "spread", "consistent-hash"];

/// See `holdfast settings --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum SettingsVerb {
    /// Show the current settings
    #[command(visible_alias = "show")]
    Get {
        #[command(flatten)]
        reading: ReadOptions,
    },
    /// Change the given settings and keep the others
    ///
    /// The command is refused (`WouldUnplace`) if an egress IP would lose its Node, unless --force
    /// is given.
    Set(WithDryRun<SetArgs>),
}

/// See `holdfast settings set --help`.
#[derive(Args, Clone, Debug)]
pub struct SetArgs {
    #[command(flatten)]
    named: Named,
    /// Apply the change even if egress IPs are left without a Node
    #[arg(long)]
    force: bool,
}

#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = true)]
struct Named {
    /// How egress IPs are assigned to Nodes [initially: sticky]
    ///
    /// sticky: an IP stays on its Node while that Node is eligible. spread: the same, but an
    /// unassigned IP goes to the Node with the fewest. consistent-hash: all assignments are
    /// recomputed on every change, as in Antrea.
    #[arg(long, value_parser = POLICIES)]
    policy: Option<String>,
    /// Which free IPs a pool allocates, unless its annotation says otherwise [initially: lowest]
    ///
    /// lowest: the lowest ones. reuse-last: for seven days, an owner gets back the IPs that it has
    /// freed, and others avoid them.
    #[arg(long, value_name = "ORDER", value_parser = list_orders())]
    allocation_order: Option<String>,
    /// The most egress IPs on a Node without a max-egress-ips annotation, 0 to 255 [initially: 255]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=255))]
    default_capacity: Option<u32>,
    /// The number of latest changes to keep, and of older history records, 1000 to 100000000
    /// [initially: 1000000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1_000..=100_000_000))]
    history_rows: Option<u64>,
    /// How long to keep history, at least 60s [initially: 90d]
    #[arg(long, value_name = "DURATION", value_parser = parse_history_age)]
    history_age: Option<String>,
    /// The most replicas per StatefulSet, 1 to 100000; existing larger ones are kept [initially:
    /// 10000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    max_replicas: Option<u32>,
    /// Suspend Egress failover while at least this percentage of a pool's Nodes is not ready, 1 to
    /// 100 [initially: 55]
    ///
    /// It applies only if at least three of the Nodes, or all of them, are not ready. In that case
    /// it is more likely that status reporting has failed than that the Nodes have.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..=100))]
    unready_share: Option<u32>,
    /// The most changes per log entry, 1 to 65536; larger work continues in later entries
    /// [initially: 200]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    entry_changes: Option<u32>,
    /// Do not raise the cluster version above N, even if all replicas support it; 0 removes the
    /// hold [initially: none]
    #[arg(long, value_name = "N")]
    rules_hold: Option<u32>,
    /// The longest that an IP is set aside for a deleted Pod that may still be running, 0s to 365d
    /// [initially: 7d]
    ///
    /// A change applies to Pods that are lost afterwards. It does not limit how long an attachment
    /// keeps an IP.
    #[arg(long, value_name = "DURATION", value_parser = parse_lost_pod_age)]
    lost_pod_age: Option<String>,
}

fn list_orders() -> PossibleValuesParser {
    AllocationOrder::ALL.iter().map(|order| order.name()).into()
}

/// Parses `--history-age`. It is sent with a single unit.
fn parse_history_age(text: &str) -> Result<String, &'static str> {
    let age = duration::parse(text).filter(|millis| *millis >= 60_000);
    age.map(duration::format)
        .ok_or("expected a duration such as 90d, at least 60s")
}

fn parse_lost_pod_age(text: &str) -> Result<String, &'static str> {
    let age = duration::parse(text).filter(|millis| *millis <= 365 * 24 * 60 * 60 * 1000);
    age.map(duration::format)
        .ok_or("expected a duration such as 7d, at most 365d")
}

impl SetArgs {
    fn into_message(self) -> v1::PutSettings {
        let it = self.named;
        let settings = v1::Settings {
            policy: it.policy,
            default_capacity: it.default_capacity,
            history_rows: it.history_rows,
            history_age: it.history_age,
            max_replicas: it.max_replicas,
            unready_share: it.unready_share,
            entry_changes: it.entry_changes,
            rules_hold: it.rules_hold,
            lost_pod_age: it.lost_pod_age,
        };
        v1::PutSettings {
            settings: Some(settings),
            force: self.force,
        }
    }
}

/// The allocation order is a command of its own. It is not sent if the others are refused.
async fn change_settings(
    arguments: &ClientArguments,
    set: WithDryRun<SetArgs>,
) -> Result<(), Failure> {
    let order = set.args.named.allocation_order.clone();
    let put = set.args.into_message();
    let mut target = Target::new(arguments.client().await?, set.dry_run).await?;

    let mut results = Vec::new();
    if put.settings != Some(v1::Settings::default()) {
        results = target.propose(Action::PutSettings(put)).await?;
    }
    if let Some(order) = order
        && !results.iter().any(is_refused)
    {
        results.extend(
            target
                .propose(Action::PutAllocationOrder(v1::PutAllocationOrder { order }))
                .await?,
        );
    }
    target.print_outcome(arguments.output, &results, |result| result.text.clone())
}

/// Lists each setting by the name of its flag.
fn settings_table(settings: &v1::Settings) -> Table {
    let number = |number: Option<u64>| number.unwrap_or_default().to_string();
    let percent = format!("{}%", settings.unready_share.unwrap_or_default());
    let hold = settings
        .rules_hold
        .filter(|rules| *rules > 0)
        .map_or("none".to_owned(), |rules| rules.to_string());
    let mut table = Table::new(&["SETTING", "VALUE"]);
    for (name, value) in [
        ("policy", settings.policy.clone().unwrap_or_default()),
        (
            "default-capacity",
            number(settings.default_capacity.map(Into::into)),
        ),
        ("history-rows", number(settings.history_rows)),
        (
            "history-age",
            settings.history_age.clone().unwrap_or_default(),
        ),
        (
            "max-replicas",
            number(settings.max_replicas.map(Into::into)),
        ),
        ("unready-share", percent),
        (
            "entry-changes",
            number(settings.entry_changes.map(Into::into)),
        ),
        ("rules-hold", hold),
        (
            "lost-pod-age",
            settings.lost_pod_age.clone().unwrap_or_default(),
        ),
    ] {
        table.push(vec![name.to_owned(), value]);
    }
    table
}

/// Warns if a version hold does not keep a rollback possible.
fn version_hold_warning(
    hold: u32,
    &v1::RulesStatus {
        in_force, known, ..
    }: &v1::RulesStatus,
) -> Option<String> {
    if (1..FLOOR).contains(&hold) {
        return Some(format!(
            "warning: the hold becomes {FLOOR}, the lowest cluster version that is served: only a backup leads back to {hold}"
        ));
    }
    if (1..in_force).contains(&hold) {
        return Some(format!(
            "warning: the cluster version is already {in_force}, and a hold never lowers it: only a backup leads back to {hold}"
        ));
    }
    let (next, when) = if hold == 0 {
        (known, "after the rollback window")
    } else {
        (known.min(hold), "now")
    };
    (next > in_force)
        .then(|| format!("warning: the cluster version rises from {in_force} to {next} {when}, and cannot be lowered"))
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: SettingsVerb) -> Result<(), Failure> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct SettingsOutput {
        header: Json,
        settings: Json,
        allocation_order: String,
    }
    let reading = match verb {
        SettingsVerb::Get { reading } => reading,
        SettingsVerb::Set(set) => {
            if let Some(hold) = set.args.named.rules_hold {
                // The proposal reports a controller that does not answer.
                let status = arguments
                    .client()
                    .await?
                    .status(v1::StatusRequest {})
                    .await
                    .unwrap_or_default();
                status
                    .rules
                    .and_then(|rules| version_hold_warning(hold, &rules))
                    .iter()
                    .for_each(output::eprint_line);
            }
            return change_settings(arguments, set).await;
        }
    };
    let answer = arguments
        .client()
        .await?
        .get_settings(v1::GetSettingsRequest {
            read: Some(reading.to_message()),
        })
        .await?;
    let header = answer.header.unwrap_or_default();
    let settings = answer.settings.unwrap_or_default();
    let order = answer.allocation_order;
    reading.print_staleness(&header);

    if arguments.is_table_output() {
        let mut table = settings_table(&settings);
        table.push(vec!["allocation-order".to_owned(), order]);
        return output::print_lines(table);
    }
    output::print_value(
        arguments.output,
        &SettingsOutput {
            header: Json::from_message(&header),
            settings: Json::from_message(&settings),
            allocation_order: order,
        },
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: SetArgs,
    }

    fn put(flags: &[&str]) -> Result<v1::PutSettings, String> {
        let line = Line::try_parse_from(std::iter::once(&"set").chain(flags));
        line.map(|line| line.args.into_message())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_hold_that_allows_no_rollback_gets_a_warning() {
        let warn = |hold, in_force| {
            version_hold_warning(
                hold,
                &v1::RulesStatus {
                    in_force,
                    known: 8,
                    held_back: Vec::new(),
                },
            )
        };
        assert_eq!([warn(7, 7), warn(8, 8), warn(0, 8)], [None, None, None]);
        for (hold, in_force, text) in [
            (7, 8, "already 8"),
            (0, 7, "from 7 to 8 after"),
            (9, 6, "from 6 to 8 now"),
            (5, 6, "the hold becomes 6"),
        ] {
            assert!(
                warn(hold, in_force).is_some_and(|it| it.contains(text)),
                "{hold} at {in_force}"
            );
        }
    }

    #[test]
    fn each_setting_has_a_flag() {
        let flags = [
            ("--policy", "spread"),
            ("--default-capacity", "0"),
            ("--history-rows", "1000"),
            ("--history-age", "61s"),
            ("--max-replicas", "100000"),
            ("--unready-share", "100"),
            ("--entry-changes", "65536"),
            ("--rules-hold", "7"),
            ("--lost-pod-age", "365d"),
        ];
        let settings = v1::Settings {
            policy: Some("spread".into()),
            default_capacity: Some(0),
            history_rows: Some(1_000),
            history_age: Some("61s".into()),
            max_replicas: Some(100_000),
            unready_share: Some(100),
            entry_changes: Some(65_536),
            rules_hold: Some(7),
            lost_pod_age: Some("365d".into()),
        };
        let table = settings_table(&settings).to_string();
        for (flag, value) in flags {
            assert!(
                table
                    .lines()
                    .any(|line| line.starts_with(&flag[2..]) && line.contains(value)),
                "{flag}: {table}"
            );
        }
        let flags: Vec<&str> = flags
            .iter()
            .flat_map(|(flag, value)| [*flag, *value])
            .chain(["--force"])
            .collect();
        assert_eq!(
            put(&flags),
            Ok(v1::PutSettings {
                settings: Some(settings),
                force: true
            })
        );
    }

    #[test]
    fn an_out_of_range_value_is_named_with_its_flag() {
        for (flag, value, allowed) in [
            ("--policy", "random", "consistent-hash"),
            ("--default-capacity", "256", "0..=255"),
            ("--history-rows", "999", "1000..=100000000"),
            ("--history-age", "59s", "at least 60s"),
            ("--max-replicas", "0", "1..=100000"),
            ("--unready-share", "101", "1..=100"),
            ("--unready-share", "55%", "invalid digit"),
            ("--entry-changes", "65537", "1..=65536"),
            ("--rules-hold", "-1", "--rules-hold"),
            ("--lost-pod-age", "366d", "at most 365d"),
        ] {
            let refused = put(&[flag, value]).expect_err(flag);
            assert!(
                refused.contains(flag) && refused.contains(value) && refused.contains(allowed),
                "{refused}"
            );
        }
        // At least one setting must be given.
        assert!(put(&["--force"]).is_err() && put(&[]).is_err());
    }
}
