//! What can no longer be undone.

use std::collections::HashSet;

use euston_api::time::human_duration;

use super::Facts;
use crate::report::Problem;
use crate::report::Severity::Warning;

pub(super) fn check(facts: &Facts, out: &mut Vec<Problem>) {
    let Some(undo) = facts
        .servers
        .all
        .iter()
        .find_map(|one| one.local()?.undo.as_ref())
    else {
        return;
    };
    for history in &undo.reduced {
        let reason = if history.is_shortened {
            "HistoryShortened"
        } else {
            "HistoryCoarse"
        };
        let (exact, all) = (
            human_duration(history.exact_seconds),
            human_duration(history.seconds),
        );
        let earlier = if exact == all {
            "no earlier time".to_owned()
        } else {
            format!("some times of the last {all}")
        };
        let remedy = format!(
            "`kubectl annotate --overwrite {} euston.dev/history-size=SIZE`, unless the namespace's quota or a server's disk is the limit",
            history.subject.arguments()
        );
        let message =
            format!("it can be restored to every second of the last {exact}, and to {earlier}");
        out.push(history.subject.problem(Warning, reason, &message, &remedy));
    }
    for subject in HashSet::<_>::from_iter(&undo.evicted) {
        out.push(subject.problem(
            Warning,
            "DeletedDatabaseErased",
            "its deletion can no longer be undone, because a server was short of space",
            "if it is still needed, take it from a backup",
        ));
    }
}
