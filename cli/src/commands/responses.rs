//! Queries every endpoint separately, for `status`, `check` and `snapshot take`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use holdfast_api::{Client, ClientError};
use prost::{Message, Name};
use serde::Serialize;
use tokio::sync::watch;

use super::arguments::ClientArguments;
use super::output::{self, Json};
use super::table::Table;
use crate::failure::Failure;

/// The responses of all endpoints.
pub struct Responses<T> {
    /// Each endpoint that responded, with its response.
    pub answered: Vec<(String, T)>,
    unreachable: Vec<UnreachableEndpoint>,
    /// A cluster-wide result, for JSON and YAML output.
    pub group: Option<Json>,
    /// The floating IPs that do not work, for the JSON and YAML output of `status`.
    pub failing_floating_ips: Option<Vec<Json>>,
    /// Whether the ledger's time may lag, for `status`. `None` if no replica has said.
    pub time_in_doubt: Option<bool>,
    /// The first line of `status`, for its JSON and YAML output.
    pub verdict: Option<String>,
    /// The warnings of `status` that are in no response, for its JSON and YAML output.
    pub warnings: Vec<String>,
    /// The headers of the columns that the default table leaves out.
    pub wide_columns: &'static [&'static str],
    clients: BTreeMap<String, Client>,
}

#[derive(Serialize)]
struct UnreachableEndpoint {
    endpoint: String,
    why: String,
}

impl<T: Message + Name> Responses<T> {
    /// Queries each endpoint. Fails only if none responds.
    pub async fn query_all(
        arguments: &ClientArguments,
        ask: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<Responses<T>, Failure> {
        Responses::query_all_with_grace(arguments.timeout, arguments, ask).await
    }

    /// Queries each endpoint. Once one has responded, the others have only `grace` left.
    pub async fn query_all_with_grace(
        grace: Duration,
        arguments: &ClientArguments,
        ask: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<Responses<T>, Failure> {
        let clients = arguments.resolve_replicas().await?.client_per_endpoint()?;

        let (any_answered, _) = watch::channel(false);
        let one = async |(endpoint, client): &(String, Client)| {
            let mut seen = any_answered.subscribe();
            let late = async {
                drop(seen.wait_for(|any| *any).await);
                tokio::time::sleep(grace).await;
            };
            let answer = tokio::select! {
                answer = ask(client) => answer,
                () = late => {
                    let why = format!("no response within {grace:?} of the first endpoint's");
                    Err(ClientError::Unreachable { tried: vec![(endpoint.clone(), why)] })
                }
            };
            if answer.is_ok() {
                any_answered.send_replace(true);
            }
            answer
        };
        let answers = join_all(clients.iter().map(one)).await;

        let mut answered = Vec::new();
        let mut unreachable = Vec::new();
        let mut last = None;
        for (endpoint, answer) in clients.iter().map(|(it, _)| it.clone()).zip(answers) {
            match answer {
                Ok(answer) => answered.push((endpoint, answer)),
                Err(error) => {
                    let why = match &error {
                        ClientError::Unreachable { tried } if tried.len() == 1 => {
                            tried[0].1.clone()
                        }
                        error => error.to_string(),
                    };
                    unreachable.push(UnreachableEndpoint { endpoint, why });
                    last = Some(error);
                }
            }
        }

        match last {
            Some(ClientError::Unreachable { .. }) if answered.is_empty() => {
                let tried = unreachable
                    .into_iter()
                    .map(|silent| (silent.endpoint, silent.why))
                    .collect();
                Err(ClientError::Unreachable { tried }.into())
            }
            Some(error) if answered.is_empty() => Err(error.into()),
            _ => Ok(Responses {
                answered,
                unreachable,
                group: None,
                failing_floating_ips: None,
                time_in_doubt: None,
                verdict: None,
                warnings: Vec::new(),
                wide_columns: &[],
                clients: clients.into_iter().collect(),
            }),
        }
    }

    /// The number of endpoints that did not respond.
    pub fn count_unreachable(&self) -> usize {
        self.unreachable.len()
    }

    /// The client that has queried an endpoint.
    pub fn client(&self, endpoint: &str) -> &Client {
        &self.clients[endpoint]
    }

    /// Prints a row for each response and a warning for each unreachable endpoint, or all of it as
    /// JSON or YAML.
    pub fn print(
        &self,
        arguments: &ClientArguments,
        headers: &[&str],
        line: impl Fn(&str, &T) -> Vec<String>,
    ) -> Result<(), Failure> {
        /// A response's fields, with the endpoint in front.
        #[derive(Serialize)]
        struct Item<'a> {
            endpoint: &'a str,
            #[serde(flatten)]
            fields: Json,
        }

        #[derive(Serialize)]
        #[serde(rename_all = "camelCase")]
        struct Whole<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            verdict: Option<&'a str>,
            #[serde(skip_serializing_if = "<[_]>::is_empty")]
            warnings: &'a [String],
            items: Vec<Item<'a>>,
            unreachable: &'a [UnreachableEndpoint],
            #[serde(skip_serializing_if = "Option::is_none")]
            group: Option<&'a Json>,
            #[serde(skip_serializing_if = "Option::is_none")]
            failing_floating_ips: Option<&'a [Json]>,
            #[serde(skip_serializing_if = "Option::is_none")]
            time_in_doubt: Option<bool>,
        }

        if !arguments.is_table_output() {
            let items = self
                .answered
                .iter()
                .map(|(endpoint, answer)| Item {
                    endpoint,
                    fields: Json::from_message(answer),
                })
                .collect();
            let whole = Whole {
                verdict: self.verdict.as_deref(),
                warnings: &self.warnings,
                items,
                unreachable: &self.unreachable,
                group: self.group.as_ref(),
                failing_floating_ips: self.failing_floating_ips.as_deref(),
                time_in_doubt: self.time_in_doubt,
            };
            return output::print_value(arguments.output, &whole);
        }

        let mut table = Table::new(headers);
        self.answered
            .iter()
            .for_each(|(endpoint, answer)| table.push(line(endpoint, answer)));
        let mut shown = headers.to_vec();
        shown.retain(|it| arguments.is_wide() || !self.wide_columns.contains(it));
        output::print_lines(table.select_columns(&shown))?;

        for UnreachableEndpoint { endpoint, why } in &self.unreachable {
            output::eprint_line(format_args!("{endpoint} is unreachable: {why}"));
        }
        Ok(())
    }
}
