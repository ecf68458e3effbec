//! Any text as the value of each annotation, on each kind of object.

#![no_main]

use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::{self as translate, annotations, duration};
use serde_json::json;

libfuzzer_sys::fuzz_target!(|text: &str| {
    if let Some(millis) = duration::parse(text) {
        assert_eq!(duration::parse(&duration::format(millis)), Some(millis));
    }
    // The text is also a name, for the spelling suggestions.
    let known: Vec<&'static str> = annotations::names().collect();
    for name in [&known[..], &[text][..]].concat() {
        let metadata =
            json!({"name": "a", "annotations": {annotations::POOLS: "pods", name: text}});
        // Each kind takes the fields that it knows.
        let spec = json!({
            "template": {"metadata": metadata},
            "ipRanges": [{"cidr": "10.0.0.0/24"}],
            "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24},
            "nodeSelector": {},
            "appliedTo": {},
            "egressIP": "10.0.0.9",
        });
        let value = json!({"metadata": metadata, "spec": spec});
        for object in Kind::ALL
            .into_iter()
            .filter_map(|kind| Object::from_value(kind, &value).ok())
        {
            drop(translate::check(&object));
        }
    }
});
