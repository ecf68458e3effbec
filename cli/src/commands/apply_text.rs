//! Words the results of `holdfast apply` for the author of a StatefulSet, who wrote one object and
//! knows nothing of its several reservations.

use std::collections::BTreeSet;

use holdfast_api::v1;
use holdfast_server::wire::answer;
use holdfast_statemachine::Action;
use holdfast_statemachine::command::Reserve;

/// Names floating reservations plainly, and omits a reservation without pools beside another of its
/// StatefulSet. `results` begins with those of `actions`.
pub fn reword_reservations(actions: &[Action], results: &mut Vec<v1::CommandResult>) {
    let reserves = || {
        actions.iter().filter_map(|action| match action {
            Action::Reserve(reserve) => Some(reserve),
            _ => None,
        })
    };
    let with_pools: BTreeSet<String> = reserves()
        .filter(|reserve| !reserve.spec.pools.is_empty())
        .map(name_stateful_set)
        .collect();

    let mut actions = actions.iter();
    results.retain_mut(|result| {
        let Some(Action::Reserve(reserve)) = actions.next() else {
            return true;
        };

        let set = name_stateful_set(reserve);
        if reserve.id.is_floating() {
            let renamed = v1::CommandResult {
                name: format!("{set} (floating IPs)"),
                ..result.clone()
            };
            result.text = answer::format_result(&renamed);
        }

        let has_effect = result.changed || result.refusal.is_some() || !result.notes.is_empty();
        if has_effect || !reserve.spec.pools.is_empty() {
            return true;
        }
        result.text.push_str(": it names no pool");
        !with_pools.contains(&set)
    });
}

fn name_stateful_set(reserve: &Reserve) -> String {
    format!("{}/{}", reserve.id.namespace, reserve.id.set_name())
}
