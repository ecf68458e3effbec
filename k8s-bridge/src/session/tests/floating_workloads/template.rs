//! A Pod template.

use std::net::IpAddr;

use holdfast_k8s_translate::annotations::{FIXED, FLOATING_POOLS};
use serde_json::{Value, json};

use super::node::select_node;
use super::pool::PoolName;

pub const GATE: &str = "holdfast.dev/floating-ip";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Image {
    #[default]
    Works,
    /// It is never pulled.
    Missing,
    /// An init container runs until the Pod's annotation has an IP, as in the manual's recipe.
    AwaitsIp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template {
    pub pools: Vec<PoolName>,
    pub fixed: Vec<IpAddr>,
    pub image: Image,
    pub node: Option<usize>,
    pub has_gate: bool,
    pub restarts: u32,
}

impl Template {
    pub fn has_same_request(&self, other: &Template) -> bool {
        self.pools == other.pools && self.fixed == other.fixed
    }

    pub fn build_manifest(&self) -> Value {
        let pools: Vec<_> = self.pools.iter().map(|name| name.format()).collect();
        let fixed: Vec<_> = self.fixed.iter().map(IpAddr::to_string).collect();
        let mut annotations = json!({"restarts": self.restarts.to_string()});
        for (key, list) in [(FLOATING_POOLS, pools), (FIXED, fixed)] {
            if !list.is_empty() {
                annotations[key] = list.join(",").into();
            }
        }

        let mut spec = json!({
            "containers": [{"name": "main", "image": format!("{:?}", self.image)}],
            "nodeSelector": select_node(self.node),
        });
        if self.image == Image::AwaitsIp {
            spec["initContainers"] = json!([{"name": "init", "image": "shell"}]);
        }
        if self.has_gate {
            spec["readinessGates"] = json!([{"conditionType": GATE}]);
        }
        json!({"metadata": {"annotations": annotations}, "spec": spec})
    }
}
