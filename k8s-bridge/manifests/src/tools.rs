//! Recognises kustomize and Helm files, which share directories with manifests but are not
//! Kubernetes objects.

use std::path::Path;

const CHART: &str = "Chart.yaml";

/// The command that renders the manifests, if this file is an input of kustomize or Helm.
pub(super) fn render_command(file: &Path) -> Option<String> {
    let name = file.file_name()?.to_str()?;
    let directory = file.parent()?;
    if matches!(
        name,
        "kustomization.yaml" | "kustomization.yml" | "Kustomization"
    ) {
        return Some(format_apply_pipeline("kubectl kustomize", directory));
    }
    let is_input = name == CHART || name == "requirements.yaml" || name.contains("values");
    (is_input && directory.join(CHART).is_file())
        .then(|| format_apply_pipeline("helm template", directory))
}

/// The command that renders this file, if it is a template of a chart.
pub(super) fn template_render_command(file: &Path, text: &str) -> Option<String> {
    let chart = file
        .ancestors()
        .skip(1)
        .find(|directory| directory.join(CHART).is_file())?;
    text.contains("{{")
        .then(|| format_apply_pipeline("helm template", chart))
}

fn format_apply_pipeline(command: &str, directory: &Path) -> String {
    // Helm takes a bare `a/b` that it cannot find for the chart `b` of a repository, so a path must
    // look like one.
    let directory = Path::new(".").join(directory);
    let directory = directory.to_string_lossy();
    let is_plain = directory
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
    let word = if is_plain {
        directory.into_owned()
    } else {
        format!("'{}'", directory.replace('\'', r"'\''"))
    };
    format!("{command} {word} | holdfast apply -f -")
}
