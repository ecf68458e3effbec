//! `holdfast certs`: creates and renews the CA and the mTLS certificates of replicas and users.
//!
//! | file | does |
//! |---|---|
//! | `authority` | issues certificates and rotates the CA |
//! | `issued` | parses a certificate |
//! | `bundle` | defines a certificate's files |
//! | `store` | stores bundles in a directory or in Secrets |
//!
//! The first run also generates the cluster token.

mod authority;
pub mod bundle;
mod issued;
mod store;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use holdfast_server::kubeconfig::Kubeconfig;
use time::OffsetDateTime;

use super::names::parse_object_name;
use super::output::print_lines;
use crate::failure::Failure;
use authority::Authority;
use bundle::{AUTHORITY, CLUSTER_TOKEN, CertificateSpec, Files};
use store::Store;

/// See `holdfast certs --help`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Example, for three replicas on three machines:
  holdfast certs --dir certs --replica a=10.0.0.1 --replica b=10.0.0.2 --replica c=10.0.0.3
  holdfast serve --cert-file certs/a/tls.crt --key-file certs/a/tls.key --trusted-ca-file certs/a/ca.crt ...")]
pub struct CertsArgs {
    /// Store the certificates in this directory, one subdirectory each
    #[arg(
        long,
        value_name = "DIR",
        required_unless_present = "secrets",
        conflicts_with = "secrets"
    )]
    dir: Option<PathBuf>,
    /// Store the certificates as Secrets named holdfast-NAME in this namespace
    #[arg(long, value_name = "NAMESPACE", value_parser = parse_object_name)]
    secrets: Option<String>,
    #[command(flatten)]
    kubeconfig: Kubeconfig,
    /// Issue a replica certificate for these DNS names and IPs; repeatable
    #[arg(long = "replica", value_name = "NAME=HOST,...", required = true, value_parser = CertificateSpec::parse_replica)]
    replicas: Vec<CertificateSpec>,
    /// Issue a client certificate with this user (CN) and group (O); repeatable
    #[arg(
        long = "user",
        value_name = "NAME=ORGANIZATION",
        default_value = "admin=holdfast:admins"
    )]
    #[arg(value_parser = CertificateSpec::parse_user)]
    users: Vec<CertificateSpec>,
    /// The organization (O) of replica certificates
    #[arg(long, value_name = "NAME", default_value = "holdfast:replicas", value_parser = NonEmptyStringValueParser::new())]
    replica_organization: String,
    /// Start a CA rotation. Two more runs complete it, each at least an hour after the previous one
    #[arg(long)]
    rotate_authority: bool,
}

/// Creates and renews certificates.
pub async fn run(args: CertsArgs) -> Result<(), Failure> {
    let mut names = BTreeSet::new();
    if let Some(CertificateSpec { name, .. }) = args
        .replicas
        .iter()
        .chain(&args.users)
        .find(|it| !names.insert(&it.name))
    {
        let why = "each --replica and --user needs a unique name, and the default user is admin";
        return Err(Failure::Usage(format!(
            "two certificates are named {name}: {why}"
        )));
    }
    if args.dir.is_some() && args.kubeconfig.is_given() {
        return Err(Failure::Usage(
            "--kubeconfig and --context require --secrets".to_owned(),
        ));
    }

    let now = OffsetDateTime::now_utc();
    let store = match (args.dir, args.secrets) {
        (Some(dir), _) => Store::Directory(dir),
        (None, namespace) => {
            Store::connect_to_secrets(&args.kubeconfig, namespace.unwrap_or_default()).await?
        }
    };
    let mut previous = store.read(AUTHORITY).await?;
    let mut authority = Authority::from_files(previous.files.take())?;

    let replicas = args
        .replicas
        .into_iter()
        .map(|wanted| wanted.with_organization(&args.replica_organization));
    let mut all = Vec::new();
    for wanted in replicas.chain(args.users) {
        let existing = store.read(&wanted.name).await?;
        all.push((wanted, existing));
    }

    let files: Vec<&Files> = all
        .iter()
        .filter_map(|(_, existing)| existing.files.as_ref())
        .collect();
    let mut messages = authority.advance_rotation(now, args.rotate_authority, &files)?;

    // The CA bundle is written before the first certificate that needs it.
    store
        .write(AUTHORITY, authority.to_files(), &previous)
        .await?;
    store.publish_ca_bundle(&authority.trust_bundle()).await?;
    // Replicas may start as soon as they have a certificate, so the token comes before that.
    messages.extend(ensure_cluster_token(&store).await?);

    for (wanted, existing) in all {
        if let Some((bundle, why)) =
            authority.renew_if_needed(&wanted, existing.files.as_ref(), now)?
        {
            store.write(&wanted.name, bundle, &existing).await?;
            messages.push(format!("{}: {why}", wanted.name));
        }
    }

    if messages.is_empty() {
        messages.push("all certificates are up to date".to_owned());
    }
    print_lines(messages.join("\n"))
}

/// Generates the cluster token if there is none. Replicas compare it for the Raft cluster's
/// lifetime, so it is never replaced.
async fn ensure_cluster_token(store: &Store) -> Result<Option<String>, Failure> {
    let (name, file) = CLUSTER_TOKEN;
    let previous = store.read(name).await?;
    if previous.files.is_some() {
        return Ok(None);
    }
    let token = format!("{:032x}", rand::random::<u128>());
    store
        .write(name, Files::from([(file.to_owned(), token)]), &previous)
        .await?;
    Ok(Some(format!("{name}: created")))
}
