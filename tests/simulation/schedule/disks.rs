//! Runs in which disks are taken out and come back, and no operator acts.

use std::path::PathBuf;
use std::time::Duration;

use holdfast_raft::NodeId;

use super::{RECOVERY, Report, Schedule};
use crate::disk::Death;

/// For how long disks are swapped.
const SWAPPING: Duration = Duration::from_secs(20);

/// A disk that is in no host.
struct LooseDisk {
    path: PathBuf,
    /// The host that it was taken from.
    host: usize,
    /// The ID of the replica that has last run on it.
    node: NodeId,
}

impl Schedule {
    /// Swaps disks among the other random faults, as many at once as the dice say. Afterwards only
    /// as many voters get their disks back as a quorum needs, and the cluster has to do the rest.
    pub fn run_with_self_repair(mut self) -> Report {
        self.world.has_self_repair = true;
        self.report(|schedule| {
            schedule.formed()?;
            let mut loose = Vec::new();
            let end = schedule.now + SWAPPING;
            while schedule.now < end {
                // A second swap often ends the quorum, and nothing is written or repaired without
                // one.
                if schedule.is_repaired() || schedule.dice.one_in(4) {
                    schedule.swap_random_disk(&mut loose);
                }
                if schedule.dice.one_in(2) {
                    schedule.make_trouble();
                }
                let pause = schedule.dice.millis(100, 2_000);
                schedule.pass(pause)?;
            }

            schedule.return_needed_disks(&mut loose)?;
            schedule.recover()?;
            schedule.until(
                "every replica is a voter, and nobody else is a member",
                Schedule::is_repaired,
            )?;
            schedule.check()
        })
    }

    /// Gives a running host an empty disk, or one that it had before.
    fn swap_random_disk(&mut self, loose: &mut Vec<LooseDisk>) {
        let host = self.dice.below(self.hosts.len());
        if self.node(host).is_none() {
            return;
        }

        let own: Vec<usize> = (0..loose.len())
            .filter(|at| loose[*at].host == host)
            .collect();
        let returning =
            (!own.is_empty() && self.dice.one_in(2)).then(|| own[self.dice.below(own.len())]);
        self.swap_disk(host, returning, loose);
    }

    /// Replaces a host's disk, unless all hosts would then have empty ones. That cannot be told
    /// from a first install, so the replicas would bootstrap a new cluster. A returning disk is
    /// empty if its replica never joined.
    fn swap_disk(&mut self, host: usize, returning: Option<usize>, loose: &mut Vec<LooseDisk>) {
        let others = self
            .hosts
            .iter()
            .filter(|other| other.index != host)
            .map(|other| *other.disk_owner.lock());
        let mut owners = others.chain(returning.map(|at| loose[at].node));
        if !owners.any(|node| self.nodes_with_data.contains(&node)) {
            return;
        }

        let returning = returning.map(|at| loose.remove(at));
        let node = std::mem::replace(
            &mut *self.hosts[host].disk_owner.lock(),
            returning.as_ref().map_or(0, |it| it.node),
        );
        let next = returning.as_ref().map_or_else(
            || "an empty one".to_owned(),
            |disk| format!("that of {:x}", disk.node),
        );
        self.note(format!(
            "{} loses the disk of {node:x}, and gets {next}",
            self.name(host)
        ));

        self.die(host, Death::PowerCut);
        let path = self
            .root
            .join(format!("loose-{host}-{}", self.now.as_millis()));
        self.hosts[host].swap_disk(&path, returning.as_ref().map(|disk| disk.path.as_path()));
        loose.push(LooseDisk { path, host, node });
    }

    /// Does what an operator does after a lost quorum: tries other disks until there is a leader.
    fn return_needed_disks(&mut self, loose: &mut Vec<LooseDisk>) -> Result<(), String> {
        let mut last_leaderless = self.now;
        for _ in 0..200 {
            let give_up = self.now + Duration::from_secs(15);
            self.until("it is repaired, or time passes", |it| {
                it.is_repaired() || it.now > give_up
            })?;
            if self.is_repaired() {
                return Ok(());
            }
            if (0..self.hosts.len()).any(|host| self.leads(host)) {
                if self.now > last_leaderless + RECOVERY {
                    break;
                }
                continue;
            }
            last_leaderless = self.now;

            let wanted: Vec<usize> = (0..loose.len())
                .filter(|at| self.last_members.contains_key(&loose[*at].node))
                .collect();
            let at = if wanted.is_empty() {
                self.dice.below(loose.len())
            } else {
                wanted[self.dice.below(wanted.len())]
            };
            self.swap_disk(loose[at].host, Some(at), loose);
        }
        Err("the cluster does not repair itself".to_owned())
    }

    pub(super) fn is_repaired(&self) -> bool {
        let running = (0..self.hosts.len())
            .map(|host| Some((self.node(host)?, true)))
            .collect();
        let Some(voters) = running else { return false };
        (0..self.hosts.len()).any(|host| self.leads(host))
            && self.hosts.iter().all(|host| host.view().members == voters)
    }
}
