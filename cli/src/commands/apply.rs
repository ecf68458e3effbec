//! `holdfast apply`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use holdfast_api::v1;
use holdfast_k8s_translate::Plan;
use holdfast_server::wire::Wire;
use holdfast_statemachine::command::{Gone, ObjectId, Sweep};
use holdfast_statemachine::{Action, Name, Revision, Source};

use super::apply_text::reword_reservations;
use super::arguments::ClientArguments;
use super::input::Input;
use super::output;
use super::proposal::Target;
use crate::failure::Failure;

/// Attempts to delete objects that changed while they were being deleted.
const PRUNE_ATTEMPTS: usize = 3;

/// See `holdfast apply --help`.
#[derive(Args, Clone, Debug)]
pub struct ApplyArgs {
    /// YAML or JSON files, directories (read in name order), or - for standard input
    #[arg(short = 'f', long = "filename", value_name = "PATH", required = true, num_args = 1..)]
    paths: Vec<PathBuf>,
    /// Also delete objects of the same --set that are no longer in the files
    ///
    /// An object that was applied again in the meantime is kept.
    #[arg(long)]
    prune: bool,
    /// The set that owns these objects
    ///
    /// An object that belongs to another set or to Kubernetes is refused, not overwritten. The
    /// others are still applied.
    #[arg(long, default_value = "default", value_name = "NAME", value_parser = parse_set_name)]
    set: String,
    /// Warn about unknown fields instead of rejecting the files
    ///
    /// Use this for manifests from a newer Kubernetes. It also ignores wrong types in fields that
    /// Holdfast does not use, and takes the last of duplicate keys. A misspelt kind or a wrong API
    /// version is still an error, because --prune would otherwise delete the object.
    #[arg(long)]
    lenient: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("expected {}", .0.allowed)]
struct BadSetName(#[source] holdfast_server::wire::Invalid);

fn parse_set_name(text: &str) -> Result<String, BadSetName> {
    let name = holdfast_server::wire::name("set", text.to_owned());
    name.map(|name| name.to_string()).map_err(BadSetName)
}

/// The declarations in the ledger, at one revision.
#[derive(Debug, Default)]
struct Declared {
    revision: Revision,
    objects: BTreeMap<ObjectId, v1::Declaration>,
    /// The mode in which the controller watches the Kubernetes API, if it does.
    kubernetes_mode: Option<String>,
}

impl Declared {
    async fn read(target: &mut Target) -> Result<Declared, Failure> {
        let mut declared = Declared::default();
        for part in target.declarations().await? {
            declared.revision = part.header.unwrap_or_default().revision;
            declared.kubernetes_mode = part.follows;
            for item in part.items {
                declared.objects.insert(
                    ObjectId::from_message(item.object.clone().unwrap_or_default())?,
                    item,
                );
            }
        }
        Ok(declared)
    }

    /// The objects of this source that the plan does not declare, with their UIDs, in deletion
    /// order.
    fn objects_to_prune(&self, source: &Source, plan: &Plan) -> Vec<(ObjectId, Name)> {
        let of_source = |it: &v1::Declaration| it.source == source.to_string();
        let gone = self
            .objects
            .iter()
            .filter(|(id, it)| of_source(it) && !plan.declared.contains_key(*id));
        let mut gone: Vec<(ObjectId, Name)> = gone
            .map(|(id, it)| (id.clone(), it.uid.as_str().into()))
            .collect();
        // Egresses go first, so that none is moved before it is deleted. Pools go last: one that
        // still has holders would be retired.
        gone.sort_by_key(|(id, _)| match id {
            ObjectId::Egress(_) => 0,
            ObjectId::Pod(..) => 1,
            ObjectId::Reservation(_) => 2,
            ObjectId::Node(_) => 3,
            ObjectId::Pool(_) => 4,
        });
        gone
    }
}

/// Deletes the objects of the source that the plan does not declare, unless somebody redeclared
/// them since `before` was read.
async fn prune(
    target: &mut Target,
    source: &Source,
    plan: &Plan,
    before: &Declared,
) -> Result<Vec<v1::CommandResult>, Failure> {
    let mut left = before.objects_to_prune(source, plan);
    let mut unchanged_since = before.revision;
    let mut results = Vec::new();

    for sweep in 1..=PRUNE_ATTEMPTS {
        let one = |(object, uid): &(ObjectId, Name)| {
            let gone = Gone {
                object: object.clone(),
                uid: uid.clone(),
                unchanged_since,
            };
            Action::Sweep(Sweep { gone: vec![gone] })
        };
        let swept = target
            .declare(source, &left.iter().map(one).collect::<Vec<_>>())
            .await?;

        let left_alone =
            |result: &v1::CommandResult| result.notes.iter().any(|note| note.code == "LeftAlone");
        let (again, done): (Vec<_>, Vec<_>) = left
            .into_iter()
            .zip(swept)
            .partition(|(_, result)| left_alone(result) && sweep < PRUNE_ATTEMPTS);
        results.extend(done.into_iter().map(|(_, result)| result));
        if again.is_empty() {
            break;
        }

        // Applying the plan may have moved an Egress or granted a reservation its addresses.
        // Neither is a new declaration, so those objects are tried again.
        let now = Declared::read(target).await?;
        let is_same = |id: &ObjectId| {
            now.objects.contains_key(id) && now.objects.get(id) == before.objects.get(id)
        };
        left = again
            .into_iter()
            .map(|(object, _)| object)
            .filter(|(id, _)| is_same(id))
            .collect();
        unchanged_since = now.revision;
    }
    Ok(results)
}

/// Runs the subcommand.
pub async fn run(
    arguments: &ClientArguments,
    args: ApplyArgs,
    dry_run: bool,
) -> Result<(), Failure> {
    let source = Source::Manifests(args.set.into());
    let mut input = Input::read(&args.paths, &source, args.lenient)?;
    input.require_declarations()?;
    let client = arguments.client().await?;
    input.check_settings(&client).await?;
    let mut target = Target::new(client, dry_run).await?;
    let before = Declared::read(&mut target).await?;
    if let Some(mode) = &before.kubernetes_mode {
        output::eprint_line(format_args!(
            "warning: the controller watches the Kubernetes API (mode {mode}); kubectl will not show these objects: \
             use kubectl apply instead"
        ));
    }

    let declared = before.objects_to_prune(&source, &Plan::default());
    input.adapt_to_ledger(&source, &declared)?;
    let plan = &input.plan;
    let actions: Vec<Action> = plan
        .commands
        .iter()
        .map(|command| command.action.clone())
        .collect();
    let mut results = target.declare(&source, &actions).await?;
    if args.prune {
        results.extend(prune(&mut target, &source, plan, &before).await?);
    }
    let floating = input.list_floating_actions(&declared);
    results.extend(target.declare(&source, &floating).await?);

    if arguments.is_table_output() {
        reword_reservations(&actions, &mut results);
    }
    target.print_outcome(arguments.output, &results, |result| {
        input.format_rejection(result)
    })
}
