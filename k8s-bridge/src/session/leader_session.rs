//! Runs the bridge for one Raft term.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_k8s_client::{
    CiliumPolicies, Egresses, ExternalIpPools, IpPools, IpamClaims, Namespaces, Networks, Nodes,
    Pods, StatefulSets, Watchable, Watched,
};
use holdfast_k8s_objects::lane::Lane;
use holdfast_statemachine::adopt::Mode;
use kube::{Client, Resource};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::error;

use super::adoption::Adoption;
use super::ended::SessionEnd;
use super::etcd_restore::RestoreDetector;
use super::lane_session::{InitialList, LaneSession, wait_for_lists};
use super::options::Options;
use crate::antrea::Antrea;
use crate::diagnostics::report::Report;
use crate::events::duplicates::DuplicateMonitor;
use crate::events::feedback::Feedback;
use crate::events::reminders::Reminders;
use crate::events::{self, Recorder};
use crate::gateway::{BgpController, GatewayStatus, Source, Tracker};
use crate::ledger::term_ledger::TermLedger;
use crate::mirror::floating::FloatingWriter;
use crate::mirror::{Context, Feed, RecordWriter, Reservations, Standalone};
use crate::pods::PodView;
use crate::reconcile::{Readiness, Reconciler, Services};
use crate::requests::PodRateLimit;
use crate::watch::{Informer, Objects, WatchEvent, WorkQueues};

/// The state that the bridge's tasks share during one term. Each task gets only the parts that it
/// uses.
pub struct LeaderSession {
    ledger: TermLedger,
    objects: Arc<Objects>,
    queues: Arc<WorkQueues>,
    feedback: Arc<Feedback>,
    /// The limit that pools and Reservations share, if tenants are rate-limited.
    pods_budget: Option<Arc<PodRateLimit>>,
}

impl LeaderSession {
    /// Works until the term is over, or until something keeps the bridge from working.
    pub async fn run(
        ledger: TermLedger,
        client: Client,
        options: &Options,
        report: Arc<Report>,
        pods: &PodView,
        restores: &RestoreDetector,
    ) -> SessionEnd {
        let (recorder, events) = Recorder::new(report.clone());
        let session = LeaderSession::new(ledger, client, recorder, &report, options);

        // Adoption begins before anything is listed. From then on the ledger allocates no address
        // that a Kubernetes object already claims.
        let adoption = session.build_adoption(options.mode);
        let is_adopted = match adoption.begin().await {
            Ok(is_complete) => is_complete,
            Err(ended) => return ended,
        };

        pods.set_objects(&session.objects);
        pods.set_feedback(&session.feedback);
        pods.node_problems
            .start_session(&session.objects, &session.feedback);
        let reconciler = Arc::new(session.build_reconciler(options));

        // Dropping a set ends every task in it.
        let mut tasks = Tasks::default();
        tasks.spawn(events::write(
            events,
            session.objects.clone(),
            report.clone(),
        ));
        tasks.spawn(
            session
                .build_feed()
                .with_gateway(options.gateway.clone())
                .run(),
        );

        tasks.spawn(session.build_duplicate_monitor().run());
        LeaderSession::spawn_safety_checks(&mut tasks, &reconciler);
        let source = options.gateway.clone().map(Source::new);
        let (findings, watch_events) = source
            .as_ref()
            .map(|source| session.spawn_gateway_tasks(&mut tasks, source, options))
            .unzip();
        let lists = session.spawn_informers(&mut tasks, options.mode, watch_events);
        report.begin_lanes(lists.iter().map(|list| Lane::of(list.kind)));

        // Only the first start of a Raft cluster needs the lists of all kinds at once, because
        // claims of one kind may contradict those of another.
        if !is_adopted {
            if !wait_for_lists(lists.clone()).await {
                return SessionEnd::Failed;
            }
            if adoption
                .complete(&reconciler, &session.build_services())
                .await
                .is_err()
            {
                return SessionEnd::Deposed;
            }
        }

        // This precedes the lanes, which would free the IPs of the missing owners.
        if restores.has_unprotected_owners() && session.ledger.is_standalone() {
            if !wait_for_lists(lists.clone()).await {
                return SessionEnd::Failed;
            }
            if adoption.set_aside_after_etcd_restore().await.is_err() {
                return SessionEnd::Deposed;
            }
        }
        restores.mark_owners_protected();

        tasks.spawn(session.run_reservation_writer(&lists));
        tasks.spawn(session.build_services().run());
        tasks.spawn(session.build_floating_writer(findings.clone()).run());
        if options.mode == Mode::Standalone {
            tasks.spawn(session.build_services().run_watch(reconciler.clone()));
            tasks.spawn(session.build_record_writer(options).run());
            let reconciler = reconciler.clone();
            tasks.spawn(async move { reconciler.review_marked_addresses().await });
        }
        tasks.spawn(session.run_reminders(&lists, options.recheck_period));
        let placement = lists
            .iter()
            .filter(|list| Lane::of(list.kind) == Lane::Placement)
            .cloned()
            .collect();
        let policies = reconciler.clone();
        let gateway = findings.clone();
        tasks.spawn(async move {
            if wait_for_lists(placement).await {
                policies.run_cilium_policies(gateway).await;
            }
        });

        let mut lanes = JoinSet::new();
        for lane in session.build_lanes(&lists, &reconciler, options) {
            match options.mode {
                Mode::Standalone => {
                    lanes.spawn(lane.run(Standalone::new(session.ledger.clone(), findings.clone())))
                }
                Mode::Antrea => lanes.spawn(lane.run(Antrea::new(session.ledger.clone()))),
            };
        }

        LeaderSession::wait_for_end(&mut lanes, &mut tasks, &report).await
    }

    fn new(
        ledger: TermLedger,
        client: Client,
        recorder: Recorder,
        report: &Arc<Report>,
        options: &Options,
    ) -> LeaderSession {
        let reader = ledger.clone();
        let objects = Objects::new(client).with_reservations(move |id| {
            reader.read(|it| {
                it.tables()
                    .reservations()
                    .get(id)
                    .is_some_and(|row| row.spec.is_some())
            })
        });

        LeaderSession {
            ledger,
            objects: Arc::new(objects),
            queues: Arc::default(),
            feedback: Arc::new(Feedback::new(recorder, report.clone())),
            pods_budget: options
                .pace_tenants
                .then(|| Arc::new(PodRateLimit::new(options.status_rate))),
        }
    }

    /// Waits until a lane or a task ends, and reports it if that is a failure.
    async fn wait_for_end(
        lanes: &mut JoinSet<SessionEnd>,
        tasks: &mut Tasks,
        report: &Report,
    ) -> SessionEnd {
        let failure = tokio::select! {
            ended = lanes.join_next() => match ended {
                Some(Ok(SessionEnd::Failed)) | None => None,
                Some(Ok(ended)) => return ended,
                Some(Err(error)) => Some(error),
            },
            ended = tasks.0.join_next() => ended.and_then(Result::err),
        };

        let why = failure.map_or_else(
            || "a task exited unexpectedly".to_owned(),
            |error| error.to_string(),
        );
        error!(
            why,
            "a Kubernetes bridge task failed; restarting the bridge"
        );
        report.failed(&why);
        SessionEnd::Failed
    }

    /// Spawns the Pod and deletion checks. They run beside the lanes, so that no lane blocks on the
    /// API server.
    fn spawn_safety_checks(tasks: &mut Tasks, reconciler: &Arc<Reconciler>) {
        let pods = reconciler.clone();
        tasks.spawn(async move { pods.run_pod_checks().await });
        for lane in Lane::ALL {
            let reconciler = reconciler.clone();
            tasks.spawn(async move { reconciler.run_deletion_checks(lane).await });
        }
    }

    /// The lanes that have a watched kind.
    fn build_lanes(
        &self,
        lists: &[InitialList],
        reconciler: &Arc<Reconciler>,
        options: &Options,
    ) -> Vec<LaneSession> {
        let objects = self.objects.clone();
        let queues = self.queues.clone();
        let feedback = self.feedback.clone();
        let context = Arc::new(Context::new(
            objects,
            queues,
            feedback,
            options.status_rate,
            self.pods_budget.clone(),
        ));
        self.feedback
            .report
            .metrics
            .set_load_source(Arc::<Context>::downgrade(&context));
        let lists_of = |lane| {
            lists
                .iter()
                .filter(move |list| Lane::of(list.kind) == lane)
                .cloned()
                .collect::<Vec<_>>()
        };
        let with_lists = Lane::ALL
            .into_iter()
            .map(|lane| (lane, lists_of(lane)))
            .filter(|(_, lists)| !lists.is_empty());
        let session = |(lane, lists)| LaneSession {
            lane,
            lists,
            reconciler: reconciler.clone(),
            context: context.clone(),
        };
        with_lists.map(session).collect()
    }

    fn build_adoption(&self, mode: Mode) -> Adoption {
        Adoption::new(
            self.ledger.clone(),
            self.objects.clone(),
            self.feedback.clone(),
            mode,
        )
    }

    fn build_reconciler(&self, options: &Options) -> Reconciler {
        let readiness = Readiness {
            grace: options.node_grace,
            stable: options.node_stable,
        };
        let objects = self.objects.clone();
        let queues = self.queues.clone();
        let feedback = self.feedback.clone();
        Reconciler::new(self.ledger.clone(), objects, queues, feedback, readiness)
    }

    fn build_feed(&self) -> Feed {
        Feed::new(
            self.ledger.clone(),
            self.objects.clone(),
            self.queues.clone(),
            self.feedback.clone(),
        )
    }

    /// Writes Reservations once the StatefulSets are listed. No Pod or Egress waits for them.
    fn run_reservation_writer(&self, lists: &[InitialList]) -> impl Future<Output = ()> + use<> {
        let ledger = self.ledger.clone();
        let objects = self.objects.clone();
        let reservations = Reservations::new(
            ledger,
            objects,
            self.queues.clone(),
            self.feedback.clone(),
            self.pods_budget.clone(),
        );
        let addresses = lists
            .iter()
            .filter(|list| Lane::of(list.kind) == Lane::Addresses)
            .cloned()
            .collect();
        async move {
            if wait_for_lists(addresses).await {
                reservations.run().await;
            }
        }
    }

    fn build_floating_writer(&self, gateway: Option<Arc<GatewayStatus>>) -> FloatingWriter {
        FloatingWriter {
            ledger: self.ledger.clone(),
            objects: self.objects.clone(),
            queues: self.queues.clone(),
            feedback: self.feedback.clone(),
            gateway,
        }
    }

    fn build_record_writer(&self, options: &Options) -> RecordWriter {
        RecordWriter::new(
            self.ledger.clone(),
            self.objects.clone(),
            self.queues.clone(),
            self.feedback.clone(),
            options.has_read_only_records,
        )
    }

    fn build_duplicate_monitor(&self) -> DuplicateMonitor {
        let objects = self.objects.clone();
        let queues = self.queues.clone();
        let feedback = self.feedback.clone();
        DuplicateMonitor {
            ledger: self.ledger.clone(),
            objects,
            queues,
            feedback,
        }
    }

    fn build_services(&self) -> Services {
        Services::new(
            self.ledger.clone(),
            self.objects.client.clone(),
            self.feedback.report.clone(),
        )
    }

    /// Repeats Warning Events, once all kinds are listed.
    fn run_reminders(
        &self,
        lists: &[InitialList],
        period: Duration,
    ) -> impl Future<Output = ()> + use<> {
        let reminders = Reminders::new(
            self.ledger.clone(),
            self.objects.clone(),
            self.feedback.clone(),
        );
        let lists = lists.to_vec();
        async move {
            if wait_for_lists(lists).await {
                reminders.run(period).await;
            }
        }
    }

    /// Spawns the Egress gateway's tasks. Returns their findings for the mirror, and the sink for
    /// watch events.
    fn spawn_gateway_tasks(
        &self,
        tasks: &mut Tasks,
        source: &Source,
        options: &Options,
    ) -> (Arc<GatewayStatus>, mpsc::UnboundedSender<WatchEvent>) {
        let findings = Arc::new(GatewayStatus::new(
            self.objects.clone(),
            self.queues.clone(),
        ));
        tasks.spawn(
            findings
                .clone()
                .watch_gateway(source.view.clone(), self.ledger.term()),
        );
        let warnings = source.view.subscribe_to_warnings();
        tasks.spawn(events::node_problems::record_warnings(
            warnings,
            self.objects.clone(),
            self.feedback.clone(),
        ));
        let (sender, watch_events) = mpsc::unbounded_channel();
        let mut tracker = Tracker::new(self.ledger.clone(), source, findings.clone());
        if options.ignores_cni_bypass {
            tracker.ignore_cni_bypass();
        }
        tasks.spawn(
            BgpController::new(source)
                .run(self.objects.client.clone(), tracker.subscribe_to_nodes()),
        );
        tasks.spawn(tracker.run(self.objects.client.clone(), watch_events));
        (findings, sender)
    }

    /// Spawns an informer for each kind that the mode needs.
    fn spawn_informers(
        &self,
        tasks: &mut Tasks,
        mode: Mode,
        watch_events: Option<mpsc::UnboundedSender<WatchEvent>>,
    ) -> Vec<InitialList> {
        let informer = Informer {
            objects: self.objects.clone(),
            queues: self.queues.clone(),
            report: self.feedback.report.clone(),
            watch_events,
        };
        let mut listed = vec![
            spawn_informer::<Namespaces>(&informer, tasks),
            spawn_informer::<IpPools>(&informer, tasks),
            spawn_informer::<Pods>(&informer, tasks),
            spawn_informer::<StatefulSets>(&informer, tasks),
        ];
        // In mode `antrea`, Antrea's agents assign egress IPs themselves.
        if mode == Mode::Standalone {
            listed.extend([
                spawn_informer::<ExternalIpPools>(&informer, tasks),
                spawn_informer::<Nodes>(&informer, tasks),
                spawn_informer::<Egresses>(&informer, tasks),
            ]);
            tasks.spawn(async move {
                tokio::join!(
                    informer.clone().watch_optional_kind::<IpamClaims>(),
                    informer.clone().watch_optional_kind::<CiliumPolicies>(),
                    informer.watch_optional_kind::<Networks>(),
                );
            });
        }
        listed
    }
}

fn spawn_informer<T: Watchable>(informer: &Informer, tasks: &mut Tasks) -> InitialList
where
    Watched<T>: Resource<DynamicType = ()>,
{
    let (sender, is_complete) = watch::channel(false);
    tasks.spawn(informer.clone().watch_kind::<T>(sender));
    InitialList {
        kind: T::KIND,
        is_complete,
    }
}

/// The background tasks of a session.
#[derive(Default)]
struct Tasks(JoinSet<()>);

impl Tasks {
    /// tokio's task code is compiled again for each type of future, so all tasks are boxed into one
    /// type.
    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(task.boxed());
    }
}
