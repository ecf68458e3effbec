//! Asks the endpoints for their leader, and explains a call that waits or fails without one.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::{join_all, pending};

use super::cluster_check::MemberLists;
use super::quorum::find_own_leadership;
use super::{Client, ClientError, Quorum, Target, ledger};
use crate::v1;

/// How long a call waits in silence. Most elections are over by then.
pub const SILENT_WAIT: Duration = Duration::from_secs(2);
/// The timeout of each question that only serves to explain an outage.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Client {
    /// Makes this client explain outages to a person. `report` gets a line if the quorum is lost at
    /// the start, or if a call waits for a leader. A call that fails without a leader returns
    /// [`ClientError::NoQuorum`].
    #[must_use]
    pub fn with_outage_reports(mut self, report: fn(&str)) -> Client {
        self.report_outage = Some(report);
        self
    }

    /// Asks all endpoints whether there is a leader. `None` if none of them says.
    pub async fn find_quorum(&self) -> Option<Quorum> {
        self.find_quorum_within(QUESTION_TIMEOUT).await
    }

    /// Waits for a leader, and returns its name. The next call goes to a replica that knows it.
    pub async fn await_leader(&self) -> Result<String, ClientError> {
        let deadline = Instant::now() + self.timeout;
        let poll = async {
            loop {
                let quorum = if let Some(quorum) = self.find_quorum_within(self.timeout).await {
                    quorum
                } else {
                    // This call fails with the reason why no endpoint has said.
                    let list = self.member_list(v1::MemberListRequest {}).await?;
                    Quorum::from_member_lists(&[&list.items], self.endpoints.len())
                };

                if let Quorum::Led { leader } = quorum {
                    return Ok(leader);
                }
                if Instant::now() >= deadline {
                    let tried = Vec::new();
                    return Err(ClientError::NoQuorum { quorum, tried });
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        };

        tokio::select! {
            leader = Box::pin(poll) => leader,
            never = Box::pin(self.report_wait()) => match never {},
        }
    }

    async fn find_quorum_within(&self, wait: Duration) -> Option<Quorum> {
        let is_leader = |list: &v1::MemberListResponse| find_own_leadership(&list.items).is_some();
        let answers = self.fetch_member_lists(wait, is_leader).await;
        self.judge_quorum(&answers).await
    }

    async fn judge_quorum(&self, answers: &MemberLists) -> Option<Quorum> {
        let lists = index_lists(answers);
        if let Some((at, _)) = lists
            .iter()
            .find(|(_, list)| find_own_leadership(list).is_some())
        {
            self.preferred.store(*at, Ordering::Relaxed);
            return self.count_voters(answers);
        }

        // The leader need not be among the endpoints.
        let followers = lists
            .iter()
            .filter(|(_, list)| list.iter().any(|member| member.leader));
        let confirmations = followers.map(|(at, _)| async move {
            Some((*at, self.confirm_leader(&self.endpoints[*at]).await?))
        });
        if let Some((at, leader)) = join_all(confirmations).await.into_iter().flatten().next() {
            self.preferred.store(at, Ordering::Relaxed);
            return Some(Quorum::Led { leader });
        }

        self.count_voters(answers)
    }

    fn count_voters(&self, answers: &MemberLists) -> Option<Quorum> {
        let lists = index_lists(answers).into_iter().map(|(_, list)| list);
        let lists: Vec<_> = lists.collect();
        (!lists.is_empty()).then(|| Quorum::from_member_lists(&lists, self.endpoints.len()))
    }

    /// The leader of this follower, if a linearizable read shows that it has a quorum.
    async fn confirm_leader(&self, follower: &Target) -> Option<String> {
        let mut read = self.build_request(v1::GetSettingsRequest::default());
        read.set_timeout(QUESTION_TIMEOUT);
        let mut ledger = ledger(follower.channel(&self.access));
        ledger.get_settings(read).await.ok()?;

        // The read may have waited for another leader than the one that the follower first named.
        let list = self
            .fetch_members(follower, QUESTION_TIMEOUT)
            .await
            .ok()??;
        let leader = list.items.into_iter().find(|member| member.leader)?;
        Some(leader.name)
    }

    /// Reports a quorum that is lost, also to a caller who does not need one.
    pub(super) async fn report_lost_quorum(&self, answers: &MemberLists) {
        // Counting costs no call, so it comes first.
        if let Some(report) = self.report_outage
            && let Some(Quorum::Lost { .. }) = self.count_voters(answers)
            && let Some(lost @ Quorum::Lost { .. }) = self.judge_quorum(answers).await
        {
            report(&format!("warning: {lost}"));
        }
    }

    /// Runs beside a call, and reports once what it waits for. A call that is slow under a leader
    /// waits for nothing.
    pub(super) async fn report_wait(&self) -> Infallible {
        let Some(report) = self.report_outage else {
            match pending::<Infallible>().await {}
        };

        let timeout = self.timeout;
        let line = loop {
            tokio::time::sleep(SILENT_WAIT).await;
            match self.find_quorum().await {
                Some(Quorum::Led { .. }) => {}
                Some(quorum) => break format!("waiting up to {timeout:?} for a leader ({quorum})"),
                None => break format!("waiting up to {timeout:?} for a replica to respond"),
            }
        };
        report(&line);
        pending().await
    }

    /// Adds the missing quorum to an error that it has caused.
    pub(super) async fn explain_failure(&self, error: ClientError) -> ClientError {
        if self.report_outage.is_none() {
            return error;
        }

        match error {
            ClientError::Unreachable { tried } => match self.find_outage().await {
                Some(quorum) => ClientError::NoQuorum { quorum, tried },
                None => ClientError::Unreachable { tried },
            },
            ClientError::FateUnknown { why } => match self.find_outage().await {
                Some(quorum) => ClientError::FateUnknown {
                    why: format!("{quorum}; {why}"),
                },
                None => ClientError::FateUnknown { why },
            },
            error => error,
        }
    }

    async fn find_outage(&self) -> Option<Quorum> {
        let quorum = self.find_quorum().await?;
        quorum.leader().is_none().then_some(quorum)
    }
}

/// The members according to each endpoint that has listed them, with the endpoint's index.
fn index_lists(answers: &MemberLists) -> Vec<(usize, &[v1::Member])> {
    let mut lists = Vec::new();
    for (at, answer) in answers {
        if let Ok(Some(list)) = answer {
            lists.push((*at, list.items.as_slice()));
        }
    }
    lists
}
