//! The requests that a run sends to running replicas.

use std::time::{Duration, Instant};

use holdfast_raft::{MemberError, Node, NodeId};

use super::Schedule;
use crate::disk::Death;
use crate::host::{Request, address};
use crate::workload::Fate;

/// Removes a member whose data is lost and adds an empty replica of its name. Every step may have
/// been made before.
async fn add_anew(
    node: &Node,
    name: &str,
    former: NodeId,
    deadline: Instant,
) -> Result<(), MemberError> {
    node.read_index(deadline)
        .await
        .map_err(|error| MemberError::NotReady {
            why: error.to_string(),
        })?;
    if node
        .members()
        .await
        .iter()
        .any(|member| member.id.node == former)
    {
        node.remove(name, deadline).await?;
    }
    node.add_learner(name, &address(name), deadline).await?;
    node.promote(name, deadline).await
}

impl Schedule {
    /// Does something on a replica and waits for its result.
    pub fn run_on<F: Future<Output = Result<(), String>> + Send + 'static>(
        &mut self,
        host: usize,
        what: impl FnOnce(Node) -> F,
    ) -> Result<(), String> {
        self.hosts[host].view().done.remove(&Request::Other);
        self.hosts[host].request(Request::Other, what);
        self.until("the request is complete", |schedule| {
            schedule.hosts[host]
                .view()
                .done
                .contains_key(&Request::Other)
        })?;
        let done = self.hosts[host].view().done.remove(&Request::Other);
        done.unwrap_or(Ok(()))
    }

    /// Requests a replica to transfer its leadership. [`has_answered`](Schedule::has_answered) says
    /// when that has ended.
    pub fn transfer_leadership(&mut self, host: usize, to: usize) {
        let to = self.name(to);
        self.note(format!(
            "{} is requested to transfer leadership to {to}",
            self.name(host)
        ));
        self.hosts[host].view().done.remove(&Request::Other);
        self.hosts[host].request(Request::Other, move |node| async move {
            let deadline = Instant::now() + Duration::from_secs(3);
            node.transfer_leadership(Some(&to), deadline)
                .await
                .map_err(|error| error.to_string())
        });
        self.calm = None;
    }

    /// Has a replica's client add a Node of this name, with a label of so many bytes.
    /// [`fate`](Schedule::fate) says what became of it.
    pub fn write_on(&mut self, host: usize, name: &str, bytes: usize, patience: Duration) {
        let client = self.hosts[host].view().client.clone();
        let Some(client) = client else { return };
        let name = name.to_owned();
        self.hosts[host].request(Request::Other, move |_| async move {
            client.write(name, bytes, patience).await;
            Ok(())
        });
    }

    /// The commands that were in progress at any time between these two, had half a second more,
    /// and were not applied.
    pub fn failed_calls(&self, from: Duration, to: Duration) -> Vec<String> {
        let calls = self.world.history.calls();
        let failed = calls.writes.iter().filter(|(_, write)| {
            let was_in_progress =
                write.began_at <= to && write.answered_at.is_none_or(|at| at >= from);
            let had_time = write.deadline > to + Duration::from_millis(500);
            was_in_progress && had_time && !matches!(write.answer, Some((_, Fate::Done(_))))
        });
        failed
            .map(|(name, write)| format!("{name}: {write:?}"))
            .collect()
    }

    /// Whether the last request to a replica has ended.
    pub fn has_answered(&self, host: usize) -> bool {
        self.hosts[host].view().done.contains_key(&Request::Other)
    }

    /// The outcome that a caller received for its command.
    pub fn fate(&self, name: &str) -> Option<Fate> {
        let calls = self.world.history.calls();
        calls
            .writes
            .get(name)?
            .answer
            .as_ref()
            .map(|(_, fate)| fate.clone())
    }

    /// The id of a host's replica, while it runs.
    pub fn node(&self, host: usize) -> Option<NodeId> {
        self.hosts[host]
            .view()
            .client
            .as_ref()
            .map(|client| client.node.id())
    }

    /// A host loses its data. It is not replaced before [`replace`](Schedule::replace) is called.
    pub fn lose(&mut self, host: usize) {
        self.note(format!("{} loses its data", self.name(host)));
        self.die(host, Death::PowerCut);
        self.hosts[host].wipe();
    }

    /// From now on the others try to replace a host that has lost its data.
    pub fn replace(&mut self, host: usize) {
        self.lost = Some(host);
        self.removed = None;
    }

    /// From now on the others try to remove the previous replica of a host that has lost its data,
    /// and to add its new one.
    pub fn remove_and_add(&mut self, host: usize, former: Option<NodeId>) {
        self.lost = Some(host);
        self.removed = former;
    }

    /// Whether no host that has lost its data is left to be replaced.
    pub fn has_all_members(&self) -> bool {
        self.lost.is_none()
    }

    /// Has one of the others replace the host that lost its data, and tries again until that is
    /// done.
    pub(super) fn replace_lost(&mut self) {
        let Some(lost) = self.lost else { return };
        if self.replaced_by.is_none() && self.hosts[lost].is_on() {
            let by = self.other_than(lost);
            let runs = self.hosts[by].view().client.is_some();
            if runs && self.stopping[by].is_none() && self.paused[by].is_none() {
                let name = self.name(lost);
                let removed = self.removed;
                self.hosts[by].request(Request::Replace, move |node| async move {
                    let deadline = Instant::now() + Duration::from_secs(5);
                    let replaced = match removed {
                        Some(former) => add_anew(&node, &name, former, deadline).await,
                        None => node.replace(&name, None, deadline).await,
                    };
                    replaced.map_err(|error| error.to_string())
                });
                self.replaced_by = Some(by);
            }
        }
        let Some(by) = self.replaced_by else { return };
        let done = self.hosts[by].view().done.remove(&Request::Replace);
        match done {
            Some(Ok(())) => {
                self.note(format!("{} is replaced", self.name(lost)));
                self.lost = None;
                self.replaced_by = None;
            }
            Some(Err(why)) if why.contains("there is nothing to replace") => {
                self.note(format!("{} was replaced: {why}", self.name(lost)));
                self.lost = None;
                self.replaced_by = None;
            }
            Some(Err(why)) => {
                self.note(format!("{} is not replaced: {why}", self.name(lost)));
                self.replaced_by = None;
            }
            None => {}
        }
    }
}
