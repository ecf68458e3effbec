//! `status.selectedPods` of an Egress.

use serde_json::Value;

use super::completion::is_up_to_date;

const FIELD: &str = "selectedPods";

/// Sets `selectedPods`. If `count` is `None`, the value is copied from the current status `there`.
pub fn put_selected_pods(status: &mut Value, count: Option<u32>, there: &Value) {
    let count = count.map(Value::from).or_else(|| there.get(FIELD).cloned());
    if let (Some(status), Some(count)) = (status.as_object_mut(), count) {
        status.insert(FIELD.to_owned(), count);
    }
}

/// The `selectedPods` that was written but not stored. The API server prunes it if the CRD is
/// older.
pub fn pruned_count(written: &Value, stored: &Value) -> Option<u64> {
    written
        .get(FIELD)
        .filter(|_| stored.get(FIELD).is_none())?
        .as_u64()
}

/// Whether a status differs only in the count that was pruned from the last write, so that another
/// write is useless.
pub fn differs_only_in_pruned_count(there: &Value, wanted: &Value, pruned: Option<u64>) -> bool {
    if pruned.is_none() || pruned_count(wanted, there) != pruned {
        return false;
    }
    let mut storable = wanted.as_object().cloned().unwrap_or_default();
    storable.remove(FIELD);
    is_up_to_date(there, &Value::Object(storable))
}
