//! Identifies another writer of an object from its `managedFields`. Pure.

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Manager;
use holdfast_statemachine::Name;

/// The name of a writer that left no trace in `managedFields`.
const UNKNOWN_WRITER: &str = "an unknown writer";

/// The writer that changed the status of an object since Holdfast last wrote it. `None` if there is
/// none.
///
/// `written` is the object as the last write of this leader session left it, if there was one.
pub fn find_status_writer(there: &Live, written: Option<&Live>, cluster: &str) -> Option<Name> {
    let others = || {
        there
            .managers
            .iter()
            .filter(|manager| is_other_manager(manager, "status") && manager.owns(&["status"]))
    };
    if let Some(written) = written {
        return (there.status != written.status)
            .then(|| newest_manager(others()).unwrap_or_else(|| UNKNOWN_WRITER.into()));
    }
    // A write before Holdfast's first one overwrote nothing.
    if there
        .status
        .pointer("/holdfast/cluster")
        .and_then(|it| it.as_str())
        != Some(cluster)
    {
        return None;
    }
    let ours = there
        .managers
        .iter()
        .filter(|it| it.is_holdfast() && &*it.subresource == "status");
    let ours = ours.filter_map(|manager| manager.time).max();
    newest_manager(others().filter(|manager| manager.time > ours))
}

/// The writer that changed the spec of an object since Holdfast last wrote anything of it. One that
/// only removed a field left no trace.
pub fn find_spec_writer(there: &Live) -> Name {
    let ours = there
        .managers
        .iter()
        .filter(|manager| manager.is_holdfast())
        .filter_map(|it| it.time)
        .max();
    let since = there
        .managers
        .iter()
        .filter(|manager| is_other_manager(manager, "") && manager.time > ours);
    newest_manager(since).unwrap_or_else(|| UNKNOWN_WRITER.into())
}

fn is_other_manager(manager: &Manager, subresource: &str) -> bool {
    !manager.is_holdfast() && &*manager.subresource == subresource
}

fn newest_manager<'a>(managers: impl Iterator<Item = &'a Manager>) -> Option<Name> {
    managers
        .max_by_key(|manager| manager.time)
        .map(|manager| manager.manager.clone())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_k8s_client::{IpPools, Watchable};
    use serde_json::{Value, json};

    use super::*;

    fn live(index: u64, managers: &Value) -> Arc<Live> {
        let (_, live) = IpPools::reduce_for_cache(json!({
            "metadata": {"name": "p", "managedFields": managers},
            "status": {"holdfast": {"cluster": "c", "index": index}},
        }))
        .expect("is kept");
        Arc::new(live)
    }

    fn manager(name: &str, time: &str) -> Value {
        json!({"manager": name, "subresource": "status", "time": time, "fieldsV1": {"f:status": {"f:usage": {}}}})
    }

    #[test]
    fn the_last_other_writer_of_the_status_is_named() {
        let early = manager("holdfast", "2026-01-01T00:00:00Z");
        let late = manager("kubectl-edit", "2026-01-02T00:00:00Z");
        let before = manager("antrea-controller", "2025-01-02T00:00:00Z");
        let written = live(5, &json!([early]));
        let edited = live(4, &json!([before, early, late]));
        let name = |name: &str| Some(Name::from(name));
        assert_eq!(
            find_status_writer(&edited, Some(&written), "c"),
            name("kubectl-edit")
        );
        assert_eq!(
            find_status_writer(&live(5, &json!([early, late])), Some(&written), "c"),
            None
        );
        // A writer that only removed something manages no field.
        assert_eq!(
            find_status_writer(&live(4, &json!([early])), Some(&written), "c"),
            name(UNKNOWN_WRITER)
        );
        // A new leader session learns it from `managedFields`.
        assert_eq!(find_status_writer(&edited, None, "c"), name("kubectl-edit"));
        assert_eq!(
            find_status_writer(&live(5, &json!([before, early])), None, "c"),
            None
        );
        assert_eq!(find_status_writer(&edited, None, "another"), None);
    }

    #[test]
    fn a_writer_of_the_spec_before_holdfast_removed_nothing() {
        let spec = |name: &str, time: &str| json!({"manager": name, "time": time, "fieldsV1": {"f:spec": {}}});
        let ours = manager("holdfast", "2026-01-02T00:00:00Z");
        let before = spec("kubectl-create", "2026-01-01T00:00:00Z");
        assert_eq!(
            &*find_spec_writer(&live(5, &json!([before, ours]))),
            UNKNOWN_WRITER
        );
        let after = spec("kubectl-edit", "2026-01-03T00:00:00Z");
        assert_eq!(
            &*find_spec_writer(&live(5, &json!([before, ours, after]))),
            "kubectl-edit"
        );
    }
}
