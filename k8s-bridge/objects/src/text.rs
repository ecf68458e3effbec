//! Serializes values as YAML or JSON.

use serde::Serialize;

use super::problem::Problem;

/// A value as YAML.
pub fn to_yaml(value: &impl Serialize) -> Result<String, Problem> {
    // Text is quoted where YAML 1.1 would read it as something else, and a line of text is never
    // folded.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).map_err(|error| Problem::Unwritable {
        format: "YAML",
        message: error.to_string(),
    })
}

/// A value as indented JSON that ends in a newline.
pub fn to_json(value: &impl Serialize) -> Result<String, Problem> {
    let mut text = serde_json::to_string_pretty(value).map_err(|error| Problem::Unwritable {
        format: "JSON",
        message: error.to_string(),
    })?;
    text.push('\n');
    Ok(text)
}
