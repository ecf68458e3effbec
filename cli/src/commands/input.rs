//! Loads the manifests of `apply` and `dev`, and checks them in advance against the gRPC, Raft and
//! ledger limits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use holdfast_api::{Client, v1};
use holdfast_k8s_manifests::{self as manifests, Strictness};
use holdfast_k8s_objects::problem::{FieldProblem, Place, Problem};
use holdfast_k8s_objects::{Object, ObjectRef};
use holdfast_k8s_translate::{self as translate, Plan};
use holdfast_raft::Limits;
use holdfast_server::wire::{Invalid, answer, encode_command, parse_command};
use holdfast_statemachine::command::{ObjectId, OwnerRef, PutSettings, RaiseRules, ReleaseGrant};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::{Action, Command, Entry, Ledger, Name, Rejection, Source, rules};

use super::output;
use super::proposal::encoded_log_size;
use crate::failure::Failure;

/// The field whose limit is a setting.
const REPLICAS_FIELD: &str = "spec.replicas";
/// The highest value of that setting.
const REPLICAS_MAX: u32 = 100_000;

/// Valid manifests, translated.
pub struct Input {
    /// The translated commands.
    pub plan: Plan,
    /// The commands of the Pods with floating IPs.
    floating: Vec<Float>,
    objects: Vec<Object>,
    /// The file position of each object.
    places: BTreeMap<ObjectRef, Place>,
}

impl Input {
    /// Reads manifests and translates them. What is skipped or ignored, and every warning, goes to
    /// standard error.
    pub fn read(paths: &[PathBuf], source: &Source, lenient: bool) -> Result<Input, Failure> {
        let strictness = if lenient {
            Strictness::Lenient
        } else {
            Strictness::Strict
        };
        let manifests = manifests::read(paths, &mut std::io::stdin().lock(), strictness)
            .map_err(Failure::Manifests)?;
        let places = manifests
            .objects
            .iter()
            .map(|it| (it.object.reference(), it.place.clone()))
            .collect();
        let objects = manifests.objects.into_iter().map(|it| it.object).collect();
        let mut input = Input {
            plan: Plan::default(),
            floating: Vec::new(),
            objects,
            places,
        };
        input.plan = translate::plan(&input.objects, source, None)
            .map_err(|problems| input.to_failure(problems))?;
        input.floating = translate::plan_floating_pods(&input.objects)
            .map_err(|problems| input.to_failure(problems))?;

        // Outside a StatefulSet, a Pod's Node decides between the pools.
        let is_unscheduled =
            |float: &mut Float| float.node.is_none() && float.pod.ordinal.is_none();
        for Float { pod, .. } in input.floating.extract_if(.., is_unscheduled) {
            output::eprint_line(format_args!(
                "warning: Pod {}/{} has no spec.nodeName, so it gets no floating IP",
                pod.namespace, pod.name
            ));
        }

        let floating = input.list_floating_actions(&[]);
        let floating = floating.into_iter().map(|action| Command {
            source: source.clone(),
            only_in_term: None,
            action,
        });
        let commands = input.plan.commands.iter().cloned().chain(floating);
        let mut ledger = empty_ledger();
        let problems = commands.filter_map(|command| validate_command(&mut ledger, &command).err());
        input.fail_on_problems(problems.collect())?;

        manifests.notes.iter().for_each(output::eprint_line);
        input
            .plan
            .warnings
            .iter()
            .for_each(|warning| output::eprint_line(format_args!("warning: {warning}")));
        Ok(input)
    }

    /// The commands of the Pods with floating IPs, which follow all others. `declared` is what the
    /// source has in the ledger, with the UIDs.
    pub fn list_floating_actions(&self, declared: &[(ObjectId, Name)]) -> Vec<Action> {
        let uids: BTreeMap<&ObjectId, &Name> = declared.iter().map(|(id, uid)| (id, uid)).collect();

        // Outside a StatefulSet, a Pod does not take over from an earlier one of its name.
        let unbound = self.floating.iter().filter(|it| it.pod.ordinal.is_none());
        let releases = unbound.filter_map(|Float { pod, .. }| {
            let id = ObjectId::Pod(pod.namespace.clone(), pod.name.clone());
            let earlier = uids.get(&id).filter(|uid| ***uid != pod.uid)?;
            Some(Action::ReleaseGrant(ReleaseGrant {
                owner: OwnerRef::Pod(pod.namespace.clone(), pod.name.clone()),
                uid: Name::clone(earlier),
                revision: None,
            }))
        });

        let floats = self.floating.iter().cloned().map(Action::Float);
        releases.chain(floats).collect()
    }

    /// Refuses files that would change nothing, or with `--prune` delete everything.
    pub fn require_declarations(&self) -> Result<(), Failure> {
        let why = match self.objects.first() {
            _ if !(self.plan.declared.is_empty() && self.plan.commands.is_empty()) => return Ok(()),
            None => "the files contain no object of a supported kind".to_owned(),
            Some(first) => format!(
                "the files contain nothing to store: an object such as {} counts only for the StatefulSets and Pods \
                 of the same call",
                first.reference()
            ),
        };
        Err(Failure::Refused(why))
    }

    /// Plans again for the objects that the source has declared before, so that a mistake releases
    /// no block.
    pub fn adapt_to_ledger(
        &mut self,
        source: &Source,
        declared: &[(ObjectId, Name)],
    ) -> Result<(), Failure> {
        let reserved = declared.iter().filter_map(|(id, _)| {
            if let ObjectId::Reservation(id) = id {
                Some(id.clone())
            } else {
                None
            }
        });
        let reserved: BTreeSet<_> = reserved.collect();
        if !reserved.is_empty() {
            let plan =
                translate::plan_with_existing_reservations(&reserved, &self.objects, source, None)
                    .map_err(|it| self.to_failure(it))?;
            let printed: BTreeSet<_> = self.plan.warnings.iter().collect();
            let new = plan.warnings.iter().filter(|it| !printed.contains(it));
            new.for_each(|warning| output::eprint_line(format_args!("warning: {warning}")));
            self.plan = plan;
        }
        Ok(())
    }

    /// Checks the limit that only the controller knows. A StatefulSet may keep the replicas that it
    /// has: R5.6.
    pub async fn check_settings(&self, client: &Client) -> Result<(), Failure> {
        let settings = client
            .get_settings(v1::GetSettingsRequest::default())
            .await?
            .settings;
        let most = settings
            .and_then(|settings| settings.max_replicas)
            .unwrap_or(REPLICAS_MAX);
        let mut problems = Vec::new();
        for Command { action, .. } in &self.plan.commands {
            let Action::Reserve(it) = action else {
                continue;
            };
            if it.spec.replicas <= most {
                continue;
            }
            let namespace = it.id.namespace.to_string();
            let name = it.id.encoded_name().to_string();
            let recorded = client
                .list_reservations(v1::ListReservationsRequest {
                    read: None,
                    namespace,
                    name,
                })
                .await?;
            if recorded.items.first().and_then(|it| it.replicas) < Some(it.spec.replicas) {
                let allowed = format!("at most {most} (the setting max-replicas)");
                problems.push(field_problem(
                    action,
                    REPLICAS_FIELD,
                    it.spec.replicas.to_string(),
                    &allowed,
                ));
            }
        }
        self.fail_on_problems(problems)
    }

    /// The text of a rejection, with the file position of its object.
    pub fn format_rejection(&self, result: &v1::CommandResult) -> String {
        let place = self.places.get(&object_ref(&result.kind, &result.name));
        place.map_or_else(
            || result.text.clone(),
            |place| format!("{place}: {}", result.text),
        )
    }

    fn fail_on_problems(&self, mut problems: Vec<FieldProblem>) -> Result<(), Failure> {
        // A StatefulSet has a command for each of its networks.
        problems.dedup();
        if problems.is_empty() {
            Ok(())
        } else {
            Err(self.to_failure(problems))
        }
    }

    fn to_failure(&self, problems: Vec<FieldProblem>) -> Failure {
        let placed = problems.iter().map(|it| {
            Some(Problem::Field {
                place: self.places.get(&it.object)?.clone(),
                problem: Box::new(it.clone()),
            })
        });
        placed
            .collect::<Option<_>>()
            .map_or_else(|| Failure::Objects(problems), Failure::Manifests)
    }
}

/// A ledger that rejects only what every ledger would.
fn empty_ledger() -> Ledger {
    let settings = PutSettings {
        max_replicas: Some(REPLICAS_MAX),
        ..PutSettings::default()
    };
    let actions = [
        Action::RaiseRules(RaiseRules { to: rules::NEWEST }),
        Action::PutSettings(settings),
    ];
    let commands = actions
        .map(|action| Command {
            source: Source::Api,
            only_in_term: None,
            action,
        })
        .into();
    let mut ledger = Ledger::new();
    ledger.apply(&Entry {
        index: 1,
        term: 1,
        proposed_at: 1,
        commands,
    });
    ledger
}

/// Checks that the Raft log, the gRPC API and the ledger would accept a command.
fn validate_command(ledger: &mut Ledger, command: &Command) -> Result<(), FieldProblem> {
    let action = &command.action;
    let bytes = encoded_log_size(&std::slice::from_ref(command));
    let most = Limits::default().entry_bytes;
    if bytes > most {
        return Err(field_problem(
            action,
            "size",
            format!("{bytes} bytes"),
            &format!("at most {most} bytes"),
        ));
    }
    if let Err(Invalid {
        field,
        value,
        allowed,
    }) = parse_command(encode_command(action))
    {
        // The path begins with the command's name, which is not in the file.
        let field = field
            .split_once('.')
            .map_or(field.as_str(), |(_, field)| field);
        return Err(field_problem(action, field, format!("{value:?}"), &allowed));
    }
    match ledger.preview(command) {
        Err(Rejection::Malformed {
            field,
            value,
            allowed,
        }) if field != REPLICAS_FIELD => Err(field_problem(
            action,
            &field,
            format!("{value:?}"),
            &allowed,
        )),
        _ => Ok(()),
    }
}

fn field_problem(action: &Action, field: &str, value: String, allowed: &str) -> FieldProblem {
    let (kind, name) = answer::subject(action);
    FieldProblem {
        object: object_ref(&kind, &name),
        field: field.to_owned(),
        value,
        allowed: allowed.to_owned(),
    }
}

/// The object of a kind that is named `name` or `namespace/name`. A reservation's `@network` is not
/// in the file.
fn object_ref(kind: &str, name: &str) -> ObjectRef {
    let (namespace, name) = name
        .split_once('/')
        .map_or((None, name), |(namespace, name)| (Some(namespace), name));
    let name = ReservationOwner::parse(name).stateful_set().unwrap_or(name);

    ObjectRef {
        kind: kind.into(),
        namespace: namespace.map(Into::into),
        name: name.into(),
    }
}
