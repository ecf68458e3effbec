//! The names in a Pod or a Pod template that are read only to point out mistakes.

use holdfast_statemachine::Name;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Kind;
use super::pod::is_misspelt_gate;

/// What [`Object`](crate::Object) omits of a Pod, or of the Pod template of a StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodKeys {
    /// The keys of the template's labels. The labels of a Pod are in its metadata.
    pub template_labels: Vec<Name>,
    /// The readiness gates that seem to mean [`FLOATING_IP_GATE`](crate::FLOATING_IP_GATE), but
    /// differ from it.
    pub misspelt_gates: Vec<Name>,
}

impl PodKeys {
    /// Reads them from an object as written. Other kinds have none.
    pub fn from_value(kind: Kind, value: &Value) -> PodKeys {
        let (labels, spec) = match kind {
            Kind::Pod => (&Value::Null, &value["spec"]),
            Kind::StatefulSet => {
                let template = &value["spec"]["template"];
                (&template["metadata"]["labels"], &template["spec"])
            }
            _ => return PodKeys::default(),
        };

        let labels = labels.as_object().into_iter().flatten();
        let gates = spec["readinessGates"].as_array().into_iter().flatten();
        PodKeys {
            template_labels: labels.map(|(key, _)| key.as_str().into()).collect(),
            misspelt_gates: gates
                .filter_map(|gate| gate["conditionType"].as_str())
                .filter(|gate| is_misspelt_gate(gate))
                .map(Name::from)
                .collect(),
        }
    }
}
