//! The registry that a release goes to.

use anyhow::{Context, Result, bail};
use xshell::{Shell, cmd};

use super::variables::read_variable;
use crate::image_name;

const GITHUB_HOST: &str = "ghcr.io";

pub struct Registry {
    /// `HOST[/PATH]`.
    name: String,
    host: String,
}

pub struct Credentials {
    pub user: String,
    pub password: String,
}

impl Registry {
    /// Reads `REGISTRY`. The default is GitHub's registry of the repository's owner.
    pub fn read(sh: &Shell) -> Result<Registry> {
        let name = match read_variable(sh, "REGISTRY") {
            Some(name) => name,
            None => name_default(sh)?,
        };

        let image = format!("{name}/holdfast");
        let (host, _) = image_name::split_host(&image)
            .filter(|_| image_name::is_repository(&image))
            .with_context(|| {
                format!(
                    "REGISTRY: {name:?} is invalid: expected HOST[:PORT][/PATH] with PATH in lower \
                     case, such as quay.io/team"
                )
            })?;
        Ok(Registry {
            name,
            host: host.to_owned(),
        })
    }

    /// The image's name without a tag.
    pub fn name_image(&self) -> String {
        format!("{}/holdfast", self.name)
    }

    /// Where Helm pushes to. It appends the chart's name.
    pub fn name_charts(&self) -> String {
        format!("oci://{}/charts", self.name)
    }

    pub fn read_credentials(&self, sh: &Shell) -> Result<Credentials> {
        // The secrets belong to the registry that `REGISTRY` names, and go to no other.
        let read_secret = |name| read_variable(sh, "REGISTRY").and(read_variable(sh, name));
        let host = &self.host;

        match (
            read_secret("REGISTRY_USER"),
            read_secret("REGISTRY_PASSWORD"),
        ) {
            (Some(user), Some(password)) => Ok(Credentials { user, password }),
            // The workflow's token can write to the repository, so only GitHub may see it.
            (None, None) if host == GITHUB_HOST => Ok(Credentials {
                user: read_variable(sh, "GITHUB_ACTOR").context(
                    "GITHUB_ACTOR is not set: expected the user who has started the workflow",
                )?,
                password: read_variable(sh, "GH_TOKEN")
                    .context("GH_TOKEN is not set: expected the workflow's token")?,
            }),
            (None, _) => bail!("the secret REGISTRY_USER is not set: expected a user of {host}"),
            (_, None) => {
                bail!("the secret REGISTRY_PASSWORD is not set: expected a password for {host}")
            }
        }
    }

    pub fn log_in(&self, sh: &Shell) -> Result<()> {
        let Credentials { user, password } = self.read_credentials(sh)?;

        for login in [cmd!(sh, "buildah login"), cmd!(sh, "helm registry login")] {
            login
                .args(["--username", &user, "--password-stdin", &self.host])
                .stdin(&password)
                .run()?;
        }
        Ok(())
    }
}

/// An account's name may have capitals, but an image's name may not.
fn name_default(sh: &Shell) -> Result<String> {
    let owner = read_variable(sh, "GITHUB_REPOSITORY_OWNER")
        .context("REGISTRY is not set: outside a workflow, expected a name such as quay.io/team")?;
    Ok(format!("{GITHUB_HOST}/{}", owner.to_ascii_lowercase()))
}
