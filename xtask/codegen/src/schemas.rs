//! Extracts the schemas by which manifests are checked from k8s-openapi's types.

use std::fs;
use std::path::Path;

use anyhow::Result;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::schemars::Schema;
use k8s_openapi::schemars::generate::SchemaSettings;
use k8s_openapi::schemars::transform::RecursiveTransform;

/// Writes the `$defs` of the kinds and their nested types as JSON, one per line for readable diffs.
pub fn generate(out: &Path) -> Result<()> {
    let drop_description = |schema: &mut Schema| _ = schema.remove("description");
    let mut generator = SchemaSettings::default()
        .with_transform(RecursiveTransform(drop_description))
        .into_generator();
    generator.subschema_for::<Namespace>();
    generator.subschema_for::<Node>();
    generator.subschema_for::<Pod>();
    generator.subschema_for::<StatefulSet>();

    let lines: Vec<String> = generator
        .take_definitions(true)
        .iter()
        .map(|(name, schema)| format!("\"{name}\": {schema}"))
        .collect();

    fs::create_dir_all(out)?;
    let text = format!("{{\n{}\n}}\n", lines.join(",\n"));
    Ok(fs::write(out.join("schemas.json"), text)?)
}
