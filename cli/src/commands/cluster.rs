//! Subcommands for the Raft cluster: `member`, `leader` and `check`.

use clap::{Args, Subcommand};
use holdfast_api::host::HostPort;
use holdfast_api::{Client, ClientError, v1};
use tonic::Code;

use super::arguments::{ClientArguments, ReadOptions};
use super::output::{self, Json};
use super::responses::Responses;
use super::table::Table;
use crate::failure::Failure;

/// See `holdfast member --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum MemberVerb {
    /// List the members of the Raft cluster
    List {
        #[command(flatten)]
        reading: ReadOptions,
        /// Print the table without its header line
        #[arg(long)]
        no_headers: bool,
    },
    /// Add an empty replica as a learner (non-voting member)
    #[command(after_help = "\
Start the replica first, with an empty data directory. Promote it once it has caught up.

Example:
  holdfast member add d --address 10.0.0.4:7601
  holdfast member promote d")]
    Add(AddressArgs),
    /// Promote a learner to a voting member
    ///
    /// The command is refused until the learner has caught up with the log.
    Promote(NameArgs),
    /// Remove a member permanently
    ///
    /// A leader transfers leadership first. The command is refused if the remaining voters would
    /// have no quorum.
    Remove(NameArgs),
    /// Change a member's address; the member must already listen there
    Update(AddressArgs),
    /// Replace a member whose data is lost with an empty replica
    Replace(ReplaceArgs),
}

/// The name of a member.
#[derive(Args, Clone, Debug)]
pub struct NameArgs {
    /// The member's name
    name: String,
}

/// A member and where it is.
#[derive(Args, Clone, Debug)]
pub struct AddressArgs {
    /// The member's name
    name: String,
    /// The address at which the other replicas reach it
    #[arg(long, value_name = "HOST:PORT", value_parser = HostPort::dialable)]
    address: HostPort,
}

/// See `holdfast member replace --help`.
#[derive(Args, Clone, Debug)]
pub struct ReplaceArgs {
    /// The member's name
    name: String,
    /// The address of the empty replica [default: the lost member's address]
    #[arg(
        long,
        value_name = "HOST:PORT",
        default_value = "",
        hide_default_value = true
    )]
    address: String,
}

/// See `holdfast leader --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum LeaderVerb {
    /// Print the leader's name
    Show,
    /// Transfer leadership to another member
    Transfer {
        /// The new leader [default: the voter with the most complete log]
        #[arg(long, default_value = "", hide_default_value = true)]
        to: String,
    },
}

/// Runs `member`.
pub async fn run_member(arguments: &ClientArguments, verb: MemberVerb) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let with_headers = !matches!(
        verb,
        MemberVerb::List {
            no_headers: true,
            ..
        }
    );
    let members = match verb {
        MemberVerb::List { reading, .. } => fetch_members(&client, reading).await?,
        MemberVerb::Add(AddressArgs { name, address }) => {
            client
                .member_add(v1::MemberAddRequest {
                    name,
                    address: address.to_string(),
                })
                .await?
        }
        MemberVerb::Promote(NameArgs { name }) => {
            client
                .member_promote(v1::MemberPromoteRequest { name })
                .await?
        }
        MemberVerb::Remove(NameArgs { name }) => {
            client
                .member_remove(v1::MemberRemoveRequest { name })
                .await?
        }
        MemberVerb::Update(AddressArgs { name, address }) => {
            client
                .member_update(v1::MemberUpdateRequest {
                    name,
                    address: address.to_string(),
                })
                .await?
        }
        MemberVerb::Replace(ReplaceArgs { name, address }) => {
            client
                .member_replace(v1::MemberReplaceRequest { name, address })
                .await?
        }
    };

    if !arguments.is_table_output() {
        return output::print_value(arguments.output, &Json::from_message(&members));
    }

    members
        .warnings
        .iter()
        .for_each(|warning| output::eprint_line(format_args!("warning: {warning}")));

    let mut table = Table::new(&["MEMBER", "ADDRESS", "ID", "VOTER", "LEADER", "MATCHED"]);
    for member in members.items {
        let yes = |yes: bool| if yes { "yes" } else { "no" }.to_owned();
        let matched = member
            .matched_index
            .map_or_default(|index| index.to_string());
        table.push(vec![
            member.name,
            member.address,
            member.id,
            yes(member.voter),
            yes(member.leader),
            matched,
        ]);
    }
    output::print_lines(table.render(&table.column_widths(&[]), with_headers))
}

async fn fetch_members(
    client: &Client,
    reading: ReadOptions,
) -> Result<v1::MemberListResponse, ClientError> {
    let leader = if reading.stale {
        let quorum = client.find_quorum().await;
        quorum.and_then(|quorum| quorum.leader().map(str::to_owned))
    } else {
        Some(client.await_leader().await?)
    };

    let mut members = client.member_list(v1::MemberListRequest {}).await?;
    forget_other_leaders(&mut members.items, leader.as_deref());
    if leader.is_none() {
        output::eprint_line("there is no leader, so this list may be out of date");
    }
    Ok(members)
}

/// COMPAT(0.7.0): a follower names its last leader until another is elected.
pub fn forget_other_leaders(members: &mut [v1::Member], leader: Option<&str>) {
    for member in members {
        member.leader &= Some(member.name.as_str()) == leader;
    }
}

/// Runs `leader`.
pub async fn run_leader(arguments: &ClientArguments, verb: LeaderVerb) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let answer = match verb {
        LeaderVerb::Show => v1::LeaderTransferResponse {
            leader: client.await_leader().await?,
        },
        LeaderVerb::Transfer { to } => {
            client
                .leader_transfer(v1::LeaderTransferRequest { to })
                .await?
        }
    };
    if arguments.is_table_output() {
        output::print_line(answer.leader)
    } else {
        output::print_value(arguments.output, &Json::from_message(&answer))
    }
}

/// The findings of a replica. Digests that differ, from its own rows or from another replica at the
/// same index, are findings, too.
fn collect_findings<'a>(
    it: &v1::CheckResponse,
    all: impl IntoIterator<Item = &'a v1::CheckResponse>,
) -> Vec<String> {
    let mut wrong = it.findings.clone();
    if it.digest != it.recomputed_digest {
        wrong.push(format!(
            "stored digest {} differs from recomputed digest {}",
            it.digest, it.recomputed_digest
        ));
    }
    let other = all
        .into_iter()
        .find(|other| other.index == it.index && other.digest != it.digest);
    wrong.extend(other.map(|other| {
        format!(
            "its digest differs from that of {} at index {}",
            other.name, it.index
        )
    }));
    wrong
        .iter()
        .map(|wrong| format!("{}: {wrong}", it.name))
        .collect()
}

/// Runs `check`.
pub async fn run_check(arguments: &ClientArguments) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let mut answers = Responses::query_all(arguments, async |client| {
        client.check(v1::CheckRequest {}).await
    })
    .await?;
    let compared = client.compare(v1::CompareRequest {}).await;
    answers.group = compared.as_ref().ok().map(Json::from_message);

    let all = || answers.answered.iter().map(|(_, it)| it);
    answers.print(
        arguments,
        &[
            "REPLICA", "ENDPOINT", "INDEX", "REVISION", "DIGEST", "FINDINGS",
        ],
        |endpoint, it| {
            let index = it.index;
            let revision = it.revision;
            let findings = collect_findings(it, all()).len();
            let numbers = [
                index.to_string(),
                revision.to_string(),
                it.digest.clone(),
                findings.to_string(),
            ];
            [vec![it.name.clone(), endpoint.to_owned()], numbers.to_vec()].concat()
        },
    )?;

    let mut wrong: Vec<String> = all().flat_map(|it| collect_findings(it, all())).collect();
    match compared {
        Ok(v1::CompareResponse {
            index,
            alike,
            differing,
            unknown,
            learners,
        }) => {
            if arguments.is_table_output() {
                output::print_line(format_args!(
                    "members with identical rows at log index {index}: {}",
                    alike.join(", ")
                ))?;
            }
            for (name, why) in unknown {
                let line = format!("{name} was not compared: {why}");
                if !learners.contains(&name) {
                    wrong.push(line);
                } else if arguments.is_table_output() {
                    output::eprint_line(line);
                }
            }
            wrong.extend(differing.iter().map(|(name, how)| format!("{name}: {how}")));
        }
        Err(
            error @ ClientError::Other {
                code: Code::PermissionDenied,
                ..
            },
        ) => {
            output::eprint_line(format_args!(
                "each endpoint checked itself, but the rows were not compared: {error}"
            ));
        }
        Err(error @ ClientError::NoQuorum { .. }) if wrong.is_empty() => return Err(error.into()),
        Err(error) => wrong.push(format!("the members were not compared: {error}")),
    }

    if wrong.is_empty() {
        Ok(())
    } else {
        Err(Failure::Refusals(wrong))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_compared_at_equal_indexes_only() {
        let check = |name: &str, index, digest: &str| v1::CheckResponse {
            name: name.to_owned(),
            revision: 1,
            index,
            digest: digest.to_owned(),
            recomputed_digest: digest.to_owned(),
            findings: Vec::new(),
        };
        let all = [check("a", 5, "x"), check("b", 6, "y"), check("c", 5, "z")];
        assert_eq!(
            collect_findings(&all[0], &all),
            ["a: its digest differs from that of c at index 5"]
        );
        assert!(collect_findings(&all[1], &all).is_empty());
    }
}
