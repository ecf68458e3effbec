//! Runs steps under the oracle's eyes, and describes what went wrong.

use std::collections::BTreeMap;

use super::node::{NODE_COUNT, name_node};
use super::oracle::{Fault, Oracle, check_all_pods_work};
use super::pod::Pod;
use super::pool::{PoolState, Subnet};
use super::step::{Change, Step};
use super::template::Image;
use super::workload::{App, Strategy};
use super::world::World;
use crate::session::tests::returning_owners::manifests::text;

/// The cluster is at rest once nothing has changed for so long.
const REST_SECONDS: u32 = 8;
const SETTLE_SECONDS_MAX: u32 = 400;

pub struct History {
    pub world: World,
    oracle: Oracle,
    /// The steps, and each change of a Pod.
    log: Vec<String>,
    /// What the log says about each Pod, by UID.
    logged: BTreeMap<String, String>,
}

impl History {
    pub fn new() -> History {
        History {
            world: World::new(),
            oracle: Oracle::default(),
            log: Vec::new(),
            logged: BTreeMap::new(),
        }
    }

    pub async fn run(&mut self, steps: &[Step]) -> Result<(), Fault> {
        for step in steps {
            self.log.push(format!("{:4} s  {step:?}", self.world.now));
            self.run_step(*step).await?;
        }
        Ok(())
    }

    /// Runs the steps, repairs the cluster, and then the workloads.
    pub async fn run_to_end(&mut self, steps: &[Step]) -> Result<(), Fault> {
        self.run(steps).await?;
        self.settle().await?;

        self.log
            .push("        All pools open, all Nodes run, and the upgrade ends.".to_owned());
        let pools = Subnet::ALL.map(|subnet| Step::EditPool(subnet, PoolState::Open));
        for step in (0..NODE_COUNT)
            .map(Step::Revive)
            .chain(pools)
            .chain([Step::Upgrade, Step::Settle])
        {
            self.run_step(step).await?;
        }

        // Their status asks for this, and the rollout may not replace them.
        for (app, number) in self.oracle.list_displaced_pods(&self.world) {
            self.run(&[Step::Change(app, Change::Evict(number))])
                .await?;
        }

        self.log
            .push("        All workloads roll out a working template in Lan.".to_owned());
        for app in self.world.workloads.keys().copied().collect::<Vec<_>>() {
            for change in [
                Change::NamePools(&[Subnet::Lan]),
                Change::SetImage(Image::Works),
                Change::SetStrategy(Strategy::Recreate),
                Change::Scale(if app == App::Ldap { 1 } else { 2 }),
                Change::EvictOutdated,
            ] {
                self.run_step(Step::Change(app, change)).await?;
            }
        }
        self.settle().await?;
        check_all_pods_work(&self.world)
    }

    async fn run_step(&mut self, step: Step) -> Result<(), Fault> {
        self.world.apply(step).await;
        self.oracle.record_step(&self.world, step);

        match step {
            Step::Settle => self.settle().await?,
            Step::Wait(seconds) => {
                for _ in 0..seconds {
                    self.tick().await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    async fn settle(&mut self) -> Result<(), Fault> {
        let mut rested = 0;
        for _ in 0..SETTLE_SECONDS_MAX {
            rested = if self.tick().await? { rested + 1 } else { 0 };
            if rested == REST_SECONDS {
                return self.oracle.check_at_rest(&self.world);
            }
        }
        Err(Fault {
            promise: "the cluster comes to rest",
            evidence: format!("it has not in {SETTLE_SECONDS_MAX} s"),
        })
    }

    async fn tick(&mut self) -> Result<bool, Fault> {
        let is_at_rest = self.world.tick().await;
        if !is_at_rest {
            self.log_changed_ips();
        }

        self.oracle.check_always(&self.world)?;
        Ok(is_at_rest)
    }

    fn log_changed_ips(&mut self) {
        for (_, pod) in self.world.list_pods() {
            let line = format!("{} has {:?}", pod.name, pod.ips);
            let previous = self.logged.insert(pod.uid.clone(), line.clone());
            if previous.as_ref() != Some(&line) {
                let age = if previous.is_none() { "a new " } else { "" };
                self.log
                    .push(format!("{:4} s      {age}{line}", self.world.now));
            }
        }
    }

    pub fn describe(&self, Fault { promise, evidence }: &Fault) -> String {
        let mut lines = vec![format!("expected that {promise}, but {evidence}")];
        lines.extend(self.log.iter().cloned());
        lines.push(format!("{:4} s  The Pods are:", self.world.now));
        lines.extend(
            self.world
                .list_pods()
                .map(|(_, pod)| self.describe_pod(pod)),
        );

        for app in self.world.workloads.keys() {
            let warnings: BTreeMap<_, _> = self
                .world
                .cluster
                .list_warnings(&app.name())
                .into_iter()
                .collect();
            lines.extend(
                warnings
                    .iter()
                    .map(|(reason, note)| format!("        The last {reason} of {app:?}: {note}")),
            );
        }
        lines.join("\n")
    }

    fn describe_pod(&self, pod: &Pod) -> String {
        let pools: Vec<_> = pod
            .template
            .pools
            .iter()
            .map(|name| name.format())
            .collect();
        format!(
            "            {} on {}, {:?}{}, names [{}], has {:?}, answers on {:?} {} {}",
            pod.name,
            pod.node.map_or("no Node".to_owned(), name_node),
            pod.stage,
            if pod.is_terminating() {
                ", terminating"
            } else {
                ""
            },
            pools.join(","),
            pod.ips,
            self.world.gateway.list_answering(pod),
            text(&pod.gate, "/status"),
            text(&pod.gate, "/message"),
        )
    }
}
