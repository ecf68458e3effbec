use xshell::TempDir;

use super::*;
use crate::dist;
use crate::prerequisites::which;

/// Records its call, and a password on its input. No release exists without the file `exists`.
const STAND_IN: &str = r#"#!/bin/sh
case "$*" in *--password-stdin*) read -r password ;; esac
echo "${0##*/} $*${password:+ < $password}" >> calls
[ "$2" != view ] || [ -e exists ]
"#;
const OTHER_REGISTRY: [(&str, &str); 3] = [
    ("REGISTRY", "registry.invalid:5000/team"),
    ("REGISTRY_USER", "robot"),
    ("REGISTRY_PASSWORD", "secret"),
];

/// A fork's workflow after its builds. Its `PATH` has no program that could reach a registry.
struct Workflow {
    sh: Shell,
    _directory: TempDir,
}

impl Workflow {
    fn for_tag(variables: &[(&str, &str)]) -> Workflow {
        let sh = Shell::new().unwrap();
        let directory = sh.create_temp_dir().unwrap();
        sh.change_dir(directory.path());

        for architecture in ["amd64", "arm64"] {
            let built = sh.create_dir(format!("dist-{architecture}")).unwrap();
            let platform = format!("-linux-{architecture}");
            for suffix in [
                &format!("{platform}.tar.gz"),
                &format!("{platform}.oci.tar"),
                ".tgz",
            ] {
                let file = built.join(format!("holdfast-{VERSION}{suffix}"));
                sh.write_file(file, architecture).unwrap();
            }
            dist::write_checksums(&sh, &built).unwrap();
        }

        sh.write_file("stand-in", STAND_IN).unwrap();
        for program in ["buildah", "gh", "helm"] {
            cmd!(sh, "install -D stand-in bin/{program}")
                .quiet()
                .run()
                .unwrap();
        }
        let sha256sum = which("sha256sum").unwrap();
        cmd!(sh, "ln --symbolic {sha256sum} bin")
            .quiet()
            .run()
            .unwrap();
        sh.set_var("PATH", directory.path().join("bin"));

        let tag = format!("refs/tags/v{VERSION}");
        let defaults = [
            ("GITHUB_EVENT_NAME", "push"),
            ("GITHUB_REF", &tag),
            ("GITHUB_REPOSITORY", "MyOrg/Fork"),
            ("GITHUB_REPOSITORY_OWNER", "MyOrg"),
            ("GITHUB_ACTOR", "Me"),
            ("GH_TOKEN", "token"),
            ("REGISTRY", ""),
            ("REGISTRY_USER", ""),
            ("REGISTRY_PASSWORD", ""),
        ];
        for (name, value) in defaults.iter().chain(variables) {
            sh.set_var(name, value);
        }
        Workflow {
            sh,
            _directory: directory,
        }
    }

    fn push(&self) -> Result<()> {
        let directory = PathBuf::from(".");
        Publish::Push { directory }.run(&self.sh)
    }

    /// Returns the calls of the stand-ins, with short file names and `V` for the version.
    fn read_calls(&self) -> String {
        let release = format!("{}/./release/", self.sh.current_dir().display());
        let calls = self.sh.read_file("calls").unwrap_or_default();
        calls.replace(&release, "").replace(VERSION, "V")
    }
}

#[test]
fn a_tag_publishes_the_image_the_chart_and_the_cli_without_a_secret() {
    let workflow = Workflow::for_tag(&[]);
    workflow.push().unwrap();

    let expected = "\
        buildah login --username Me --password-stdin ghcr.io < token\n\
        helm registry login --username Me --password-stdin ghcr.io < token\n\
        buildah manifest create index\n\
        buildah manifest add index oci-archive:holdfast-V-linux-amd64.oci.tar\n\
        buildah manifest add index oci-archive:holdfast-V-linux-arm64.oci.tar\n\
        buildah manifest push --all index docker://ghcr.io/myorg/holdfast:V\n\
        helm push holdfast-V.tgz oci://ghcr.io/myorg/charts\n\
        gh release view vV --repo MyOrg/Fork\n\
        gh release create vV --repo MyOrg/Fork --verify-tag --notes \
        The image is `ghcr.io/myorg/holdfast:V`, \
        and the chart is `oci://ghcr.io/myorg/charts/holdfast` with version V. \
        SHA256SUMS holdfast-V-linux-amd64.oci.tar holdfast-V-linux-amd64.tar.gz \
        holdfast-V-linux-arm64.oci.tar holdfast-V-linux-arm64.tar.gz holdfast-V.tgz\n";
    assert_eq!(workflow.read_calls(), expected);

    let sh = &workflow.sh;
    sh.change_dir("release");
    assert_eq!(
        sh.read_file(format!("holdfast-{VERSION}.tgz")).unwrap(),
        "amd64"
    );
    let checked = cmd!(sh, "sha256sum --check SHA256SUMS").read().unwrap();
    assert_eq!(checked.lines().count(), 5);
}

#[test]
fn another_registry_gets_its_secrets_and_not_the_token() {
    let workflow = Workflow::for_tag(&OTHER_REGISTRY);
    workflow.push().unwrap();

    let calls = workflow.read_calls();
    let login = "--username robot --password-stdin registry.invalid:5000 < secret\n";
    assert_eq!(calls.matches(login).count(), 2, "{calls}");
    assert!(
        calls.contains("docker://registry.invalid:5000/team/holdfast:V\n"),
        "{calls}"
    );
    assert!(!calls.contains("token"), "{calls}");
}

#[test]
fn the_default_registry_gets_no_secret_of_another() {
    let workflow = Workflow::for_tag(&OTHER_REGISTRY[1..]);
    workflow.push().unwrap();

    assert!(!workflow.read_calls().contains("secret"));
}

#[test]
fn a_rehearsal_stops_before_the_first_push_even_on_a_tag() {
    let workflow = Workflow::for_tag(&[("GITHUB_EVENT_NAME", "workflow_dispatch")]);
    workflow.push().unwrap();

    let calls = workflow.read_calls();
    assert!(
        calls.ends_with("oci-archive:holdfast-V-linux-arm64.oci.tar\n"),
        "{calls}"
    );
}

#[test]
fn a_release_that_exists_gets_the_files() {
    let workflow = Workflow::for_tag(&[]);
    workflow.sh.write_file("exists", "").unwrap();
    workflow.push().unwrap();

    let calls = workflow.read_calls();
    let last = calls.lines().last().unwrap();
    assert!(last.starts_with("gh release upload vV"), "{calls}");
}

#[test]
fn a_damaged_file_is_not_pushed() {
    let workflow = Workflow::for_tag(&[]);
    let image = format!("dist-arm64/holdfast-{VERSION}-linux-arm64.oci.tar");
    workflow.sh.write_file(image, "half").unwrap();

    let error = workflow.push().unwrap_err().to_string();
    assert_eq!(error, "the files for arm64 are missing or damaged");
    assert_eq!(workflow.read_calls(), "");
}

#[test]
fn the_check_refuses_a_wrong_tag_a_bad_registry_and_missing_secrets() {
    Publish::Check.run(&Workflow::for_tag(&[]).sh).unwrap();

    for (variables, expected) in [
        (
            &[("GITHUB_REF", "refs/tags/v0.0.1")][..],
            "GITHUB_REF: \"refs/tags/v0.0.1\" is invalid",
        ),
        (
            &[("REGISTRY", "ghcr.io/MyOrg")],
            "REGISTRY: \"ghcr.io/MyOrg\" is invalid",
        ),
        (&[("REGISTRY", "team")], "REGISTRY: \"team\" is invalid"),
        (
            &[("REGISTRY", "ghcr.io/team/")],
            "REGISTRY: \"ghcr.io/team/\" is invalid",
        ),
        (&OTHER_REGISTRY[..1], "the secret REGISTRY_USER is not set"),
        (
            &OTHER_REGISTRY[..2],
            "the secret REGISTRY_PASSWORD is not set",
        ),
    ] {
        let error = Publish::Check
            .run(&Workflow::for_tag(variables).sh)
            .unwrap_err();
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}
