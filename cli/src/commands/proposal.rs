//! Proposes commands to the controller and prints their results.

use clap::Args;
use holdfast_api::client::DryRun;
use holdfast_api::v1::{self, command::Action as Operation};
use holdfast_api::{Client, ClientError};
use holdfast_server::wire::encode_command;
use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::{Action, Source};
use serde::Serialize;

use super::arguments::ClientArguments;
use super::output::{self, Format, Json};
use crate::failure::Failure;

/// The maximum commands in one proposal. Readers are blocked while a log entry is applied.
pub const COMMANDS_MAX: usize = 256;
/// The maximum size of one proposal. A log entry holds at most 1 MiB.
const BYTES_MAX: usize = 512 * 1024;

/// The arguments of a subcommand that has a dry run.
#[derive(Args, Clone, Debug)]
pub struct WithDryRun<T: Args> {
    #[command(flatten)]
    pub args: T,
    /// Print what would happen, and change nothing
    ///
    /// A replica runs the command on a copy of its ledger. The results and the exit code are those
    /// of the real command, and every change that would follow is listed. The viewer role is
    /// enough.
    #[arg(long)]
    pub dry_run: bool,
}

impl<T: Args + Into<Operation>> WithDryRun<T> {
    /// Runs an operator's command.
    pub async fn run(self, arguments: &ClientArguments) -> Result<(), Failure> {
        run(arguments, self.args.into(), self.dry_run).await
    }
}

/// The ledger that receives proposals.
pub enum Target {
    /// The controller's ledger.
    Real(Box<Client>),
    /// A dry run's copy.
    Dry(Box<DryRun>),
}

impl Target {
    /// Proposes an operator's command once.
    pub async fn propose(
        &mut self,
        operation: Operation,
    ) -> Result<Vec<v1::CommandResult>, ClientError> {
        let request = v1::ProposeRequest {
            source: String::new(),
            commands: vec![v1::Command {
                action: Some(operation),
            }],
        };
        match self {
            Target::Real(client) => Ok(client.propose(request).await?.results),
            Target::Dry(run) => run.propose(request).await,
        }
    }

    pub async fn new(client: Client, dry_run: bool) -> Result<Target, ClientError> {
        Ok(if dry_run {
            Target::Dry(Box::new(client.dry_run().await?))
        } else {
            Target::Real(Box::new(client))
        })
    }

    /// Proposes declarative commands in bounded batches. A batch without an answer is repeated, which
    /// is safe for them.
    pub async fn declare(
        &mut self,
        source: &Source,
        actions: &[Action],
    ) -> Result<Vec<v1::CommandResult>, ClientError> {
        let mut results = Vec::new();
        for batch in split_into_batches(actions) {
            let request = v1::ExtendedProposeRequest {
                source: source.to_string(),
                commands: batch.iter().map(encode_command).collect(),
            };

            results.extend(self.propose_batch(request).await?);
        }
        Ok(results)
    }

    async fn propose_batch(
        &mut self,
        request: v1::ExtendedProposeRequest,
    ) -> Result<Vec<v1::CommandResult>, ClientError> {
        match self {
            _ if request.commands.is_empty() => Ok(Vec::new()),
            Target::Real(client) => Ok(client.propose_extended(request).await?.results),
            Target::Dry(run) => run.propose_extended(request).await,
        }
    }

    /// Every declared object.
    pub async fn declarations(&mut self) -> Result<Vec<v1::DeclarationsResponse>, ClientError> {
        match self {
            Target::Real(client) => client.declarations().await,
            Target::Dry(run) => run.declarations().await,
        }
    }

    /// Prints the results of commands, and the changes of a dry run. Fails with the text of
    /// `refusal` if one was rejected.
    pub fn print_outcome(
        self,
        format: Format,
        results: &[v1::CommandResult],
        refusal: impl Fn(&v1::CommandResult) -> String,
    ) -> Result<(), Failure> {
        match self {
            Target::Real(_) => print_results(format, results)?,
            Target::Dry(run) => print_dry_run(format, results, *run)?,
        }
        fail_if_refused(results, refusal)
    }
}

/// The bytes that a value takes in an entry of the log. Its protobuf message can be half as long.
pub fn encoded_log_size(value: &impl Serialize) -> usize {
    codec::encode(Kind::PeerRequest, value).map_or(codec::PAYLOAD_BYTES_MAX, |bytes| bytes.len())
}

/// Splits commands into proposals within the bounds, each of one kind of command.
fn split_into_batches(actions: &[Action]) -> Vec<&[Action]> {
    let mut batches = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (at, action) in actions.iter().enumerate() {
        let size = encoded_log_size(action);
        let other = std::mem::discriminant(action) != std::mem::discriminant(&actions[start]);
        if other || at - start == COMMANDS_MAX || bytes + size > BYTES_MAX {
            batches.push(&actions[start..at]);
            start = at;
            bytes = 0;
        }
        bytes += size;
    }
    batches.push(&actions[start..]);
    batches.retain(|batch| !batch.is_empty());
    batches
}

/// Proposes an operator's command once. If its outcome is unknown, it is not retried and the exit
/// code is 4.
pub async fn propose_operation(
    arguments: &ClientArguments,
    operation: Operation,
) -> Result<(), Failure> {
    run(arguments, operation, false).await
}

async fn run(
    arguments: &ClientArguments,
    operation: Operation,
    dry_run: bool,
) -> Result<(), Failure> {
    let mut target = Target::new(arguments.client().await?, dry_run).await?;
    let results = target.propose(operation).await?;
    target.print_outcome(arguments.output, &results, |result| result.text.clone())
}

/// Whether a rule refused the command.
pub fn is_refused(result: &v1::CommandResult) -> bool {
    result.refusal.is_some()
}

/// Prints the results of commands. Fails if one was refused.
pub fn print_outcome(format: Format, results: &[v1::CommandResult]) -> Result<(), Failure> {
    print_results(format, results)?;
    fail_if_refused(results, |result| result.text.clone())
}

fn fail_if_refused(
    results: &[v1::CommandResult],
    text: impl Fn(&v1::CommandResult) -> String,
) -> Result<(), Failure> {
    let refused: Vec<String> = results
        .iter()
        .filter(|it| is_refused(it))
        .map(text)
        .collect();
    if refused.is_empty() {
        Ok(())
    } else {
        Err(Failure::Refusals(refused))
    }
}

fn print_results(format: Format, results: &[v1::CommandResult]) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Results {
        results: Vec<Json>,
    }
    match format {
        Format::Table | Format::Wide => results
            .iter()
            .filter(|it| !is_refused(it))
            .try_for_each(|it| output::print_lines(&it.text)),
        format => output::print_value(
            format,
            &Results {
                results: Json::from_messages(results),
            },
        ),
    }
}

fn print_dry_run(
    format: Format,
    results: &[v1::CommandResult],
    run: DryRun,
) -> Result<(), Failure> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Report {
        dry_run: bool,
        header: Json,
        results: Vec<Json>,
        changes: Vec<Json>,
    }
    let (header, changes) = end_dry_run(run);
    if !format.is_table() {
        let header = Json::from_message(&header);
        let results = Json::from_messages(results);
        let changes = Json::from_messages(&changes);
        return output::print_value(
            format,
            &Report {
                dry_run: true,
                header,
                results,
                changes,
            },
        );
    }

    // The results are worded as those of the real command, so the reader is warned first.
    output::print_lines(format_args!(
        "dry run at revision {}: nothing below is carried out",
        header.revision
    ))?;
    print_results(format, results)?;

    output::print_lines(if changes.is_empty() {
        "nothing would change"
    } else {
        "these changes would be made:"
    })?;
    changes
        .iter()
        .try_for_each(|change| output::print_line(format_args!("  {}", change.text)))
}

/// Ends the dry run, so that the replica frees its copy without waiting for a slow reader of the
/// output.
fn end_dry_run(run: DryRun) -> (v1::Header, Vec<v1::Change>) {
    (run.header, run.changes)
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::command::{DeleteEgress, DeleteNode};

    use super::*;

    #[test]
    fn a_batch_holds_one_kind_and_no_more_than_its_bounds() {
        let node = |at: usize| {
            Action::DeleteNode(DeleteNode {
                name: format!("n{at}").into(),
                uid: "".into(),
            })
        };
        let egress = |text: usize| {
            Action::DeleteEgress(DeleteEgress {
                name: "x".repeat(text).into(),
                uid: "".into(),
            })
        };
        let mut actions: Vec<Action> = (0..=COMMANDS_MAX).map(node).collect();
        actions.extend([egress(BYTES_MAX / 2), egress(BYTES_MAX / 2 + 1), egress(1)]);
        let sizes: Vec<usize> = split_into_batches(&actions)
            .iter()
            .map(|batch| batch.len())
            .collect();
        assert_eq!(sizes, [COMMANDS_MAX, 1, 1, 2]);
        assert!(split_into_batches(&[]).is_empty());
    }
}
