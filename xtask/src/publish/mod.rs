//! `cargo xtask publish`: the jobs of the release workflow, which read that workflow's variables.
//!
//! | module | has |
//! |---|---|
//! | `variables` | reads the workflow's variables |
//! | `registry` | where the image and the chart go, and with which credentials |
//! | `files` | merges the artifacts of both architectures |

mod files;
mod registry;
mod variables;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use xshell::{Shell, cmd};

use self::files::Files;
use self::registry::Registry;
use self::variables::read_variable;
use crate::dist::Dist;
use crate::version::VERSION;

#[derive(Subcommand)]
pub enum Publish {
    /// Check the tag, the registry's name and that there are credentials for it
    Check,
    /// Run `dist` for that registry
    Build,
    /// Push the image and the chart, and make a GitHub release. Unless a tag has started the
    /// workflow, stop before the first push
    Push {
        /// Has the files of `dist` in the directories dist-amd64 and dist-arm64
        directory: PathBuf,
    },
}

/// What has started the workflow.
enum Trigger {
    Tag(String),
    Rehearsal,
}

impl Publish {
    pub fn run(&self, sh: &Shell) -> Result<()> {
        let trigger = read_trigger(sh)?;
        let registry = Registry::read(sh)?;

        match self {
            Publish::Check => {
                registry.read_credentials(sh)?;
                println!("{}", describe_release(&registry));
                Ok(())
            }
            Publish::Build => Dist::for_repository(registry.name_image()).run(sh),
            Publish::Push { directory } => push_release(sh, &trigger, &registry, directory),
        }
    }
}

fn read_trigger(sh: &Shell) -> Result<Trigger> {
    // A run that was started by hand is a rehearsal, even on a tag.
    if read_variable(sh, "GITHUB_EVENT_NAME").as_deref() != Some("push") {
        return Ok(Trigger::Rehearsal);
    }

    let pushed = read_variable(sh, "GITHUB_REF").unwrap_or_default();
    let tag = format!("v{VERSION}");
    ensure!(
        pushed == format!("refs/tags/{tag}"),
        "GITHUB_REF: {pushed:?} is invalid: expected the tag {tag}, because Cargo.toml has that version"
    );
    Ok(Trigger::Tag(tag))
}

fn push_release(
    sh: &Shell,
    trigger: &Trigger,
    registry: &Registry,
    directory: &Path,
) -> Result<()> {
    let files = Files::merge(sh, directory)?;
    registry.log_in(sh)?;

    cmd!(sh, "buildah manifest create index").run()?;
    for image in &files.images {
        cmd!(sh, "buildah manifest add index oci-archive:{image}").run()?;
    }

    let Trigger::Tag(tag) = trigger else {
        println!("this is a rehearsal, so nothing is pushed");
        return Ok(());
    };

    // The chart names the image, and the release names both.
    let image = registry.name_image();
    cmd!(
        sh,
        "buildah manifest push --all index docker://{image}:{VERSION}"
    )
    .run()?;
    cmd!(sh, "helm push")
        .arg(&files.chart)
        .arg(registry.name_charts())
        .run()?;
    create_release(sh, tag, registry, &files)
}

fn create_release(sh: &Shell, tag: &str, registry: &Registry, files: &Files) -> Result<()> {
    let repository = read_variable(sh, "GITHUB_REPOSITORY")
        .context("GITHUB_REPOSITORY is not set: expected OWNER/NAME")?;
    let all = &files.all;

    // The release exists if its owner has made the tag on GitHub's page for a new release.
    let view = cmd!(sh, "gh release view {tag} --repo {repository}");
    if view.ignore_status().output()?.status.success() {
        let upload = cmd!(
            sh,
            "gh release upload {tag} --repo {repository} --clobber {all...}"
        );
        return Ok(upload.run()?);
    }

    let notes = describe_release(registry);
    let create = cmd!(
        sh,
        "gh release create {tag} --repo {repository} --verify-tag --notes {notes} {all...}"
    );
    Ok(create.run()?)
}

fn describe_release(registry: &Registry) -> String {
    format!(
        "The image is `{}:{VERSION}`, and the chart is `{}/holdfast` with version {VERSION}.",
        registry.name_image(),
        registry.name_charts()
    )
}

#[cfg(test)]
mod tests;
