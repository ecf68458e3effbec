//! The fields of an Egress that the ledger stores without interpreting them.

use holdfast_statemachine::Name;
use serde::{Deserialize, Serialize};

use crate::steering::Steering;
use crate::{AppliedTo, Bandwidth};

/// The content of `EgressRow::rest`. Its JSON is canonical, since fields are in declaration order
/// and maps are sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OpaqueFields {
    /// The Pod and Namespace selectors.
    #[serde(default)]
    pub applied_to: AppliedTo,
    /// The rate limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bandwidth>,
    /// The destinations, balancing mode and source port mode.
    #[serde(default, skip_serializing_if = "Steering::is_default")]
    pub steering: Steering,
    /// `holdfast.dev/static-node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub static_node: Option<Name>,
}

impl OpaqueFields {
    /// The canonical text.
    pub fn to_text(&self) -> Name {
        serde_json::to_string(self)
            .expect("texts in maps with text keys are JSON")
            .into()
    }

    /// Parses the text. Any other format (an Egress declared without Kubernetes) selects nothing.
    pub fn from_text(text: &str) -> OpaqueFields {
        serde_json::from_str(text).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_content_has_equal_text_and_an_empty_selector_is_not_a_missing_one() {
        let read = |text| serde_json::from_str::<OpaqueFields>(text).expect("reads");
        let one = read(
            r#"{"bandwidth": {"burst": "2M", "rate": "1M"}, "appliedTo": {"podSelector": {"matchLabels": {"b": "1", "a": "2"}}}}"#,
        );
        let other = read(
            r#"{"appliedTo": {"podSelector": {"matchLabels": {"a": "2", "b": "1"}}}, "bandwidth": {"rate": "1M", "burst": "2M"}}"#,
        );
        let text = r#"{"appliedTo":{"podSelector":{"matchLabels":{"a":"2","b":"1"}}},"bandwidth":{"rate":"1M","burst":"2M"}}"#;
        assert_eq!((&*one.to_text(), &*other.to_text()), (text, text));
        let empty = read(r#"{"appliedTo": {"podSelector": {}}}"#);
        assert_eq!(&*empty.to_text(), r#"{"appliedTo":{"podSelector":{}}}"#);
        assert_eq!(OpaqueFields::from_text(&empty.to_text()), empty);
        assert_eq!(
            &*OpaqueFields::from_text("").to_text(),
            r#"{"appliedTo":{}}"#
        );
    }
}
