//! The backlogs of the Triggers and PingSources that deliver to an application.

use euston_api::release::Kind;
use euston_builder::project::NAME_LABEL;
use euston_knative::eventing::{DRAINING, HELD, PAUSED};
use serde::Serialize;
use serde_json::Value;

use super::model::{App, annotation, id, name};
use crate::common::output;
use crate::developer::deploy::Target;
use crate::developer::deploy::cluster::json::{number, text};

const ERROR_CHARS_MAX: usize = 80;
/// The controller sets it while another object of the same subscription goes first.
const WAITING: &str = "euston.dev/waiting";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Queue {
    kind: &'static str,
    name: String,
    state: &'static str,
    backlog: i64,
    /// The part of the backlog that waits for its delay or for a retry.
    delayed: i64,
    dead_letters: i64,
    last_error: String,
}

/// `services` are those of the namespace.
pub(super) async fn load(
    target: &Target,
    app: &App,
    services: &[Value],
) -> anyhow::Result<Vec<Queue>> {
    let mut queues = Vec::new();
    for kind in Kind::ALL {
        for object in target.list_optional(kind.name()).await? {
            let to = &object["spec"][kind.destination()]["ref"];
            let leads_here = to["kind"] == "Service"
                && to["namespace"]
                    .as_str()
                    .is_none_or(|one| one == target.namespace)
                && services
                    .iter()
                    .any(|one| to["name"] == name(one) && app.is_selected_by(one));
            if !leads_here && object["metadata"]["labels"][NAME_LABEL] != app.name() {
                continue;
            }
            let mut states = [
                (PAUSED, "paused"),
                (HELD, "held"),
                (WAITING, "waiting"),
                (DRAINING, "draining"),
            ]
            .into_iter();
            let state = states.find(|(key, _)| annotation(&object, key) == Some("true"));
            let queue = &object["status"]["queue"];
            queues.push(Queue {
                kind: kind.name(),
                name: name(&object).to_owned(),
                state: state.map_or("active", |(_, word)| word),
                backlog: number(&queue["backlog"]),
                delayed: number(&queue["delayed"]),
                dead_letters: number(&queue["deadLetters"]),
                last_error: text(&queue["lastError"]).to_owned(),
            });
        }
    }
    Ok(queues)
}

pub(super) fn table(queues: &[Queue]) -> String {
    let rows = queues.iter().map(|one| {
        let error = one.last_error.lines().next().unwrap_or_default();
        vec![
            id(one.kind, &one.name),
            one.state.to_owned(),
            one.backlog.to_string(),
            one.delayed.to_string(),
            one.dead_letters.to_string(),
            format!("{error:.ERROR_CHARS_MAX$}"),
        ]
    });
    output::table(
        &[
            "EVENTS",
            "STATE",
            "BACKLOG",
            "DELAYED",
            "DEAD LETTERS",
            "LAST ERROR",
        ],
        &Vec::from_iter(rows),
    )
}
