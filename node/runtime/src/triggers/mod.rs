//! The running side of each trigger type. `euston_spin` has the manifest's side.
//!
//! A type that waits for events is a module with a `plan` function, and a row of [`DRIVERS`].

pub(crate) mod command;
pub(crate) mod connection;
pub(crate) mod cron;
pub(crate) mod http;
mod inbox;
pub(crate) mod messaging;
mod mqtt;
mod redis;

use crate::error::ConfigResult;
use crate::host::resources::PodResources;
use euston_sandbox::Component;
use euston_spin::{App, COMMAND, CRON, HTTP, MQTT, REDIS, TriggerType, Variables};
use futures::future::BoxFuture;
use std::collections::BTreeMap;

/// The source of the host's lines in the container's log.
pub(crate) const LOG_CONTEXT: &str = "spin";

/// What invokes the components for each trigger type.
const DRIVERS: &[(TriggerType, Driver)] = &[
    (HTTP, Driver::Builtin),
    (COMMAND, Driver::Builtin),
    (CRON, Driver::Builtin),
    (REDIS, Driver::Tasks(redis::plan)),
    (MQTT, Driver::Tasks(mqtt::plan)),
];

enum Driver {
    /// Needs no task: the listener, the start of the container or the control plane invokes the component.
    Builtin,
    /// Checks the triggers' settings before any component starts, and returns the tasks that wait for events.
    Tasks(fn(&TriggerContext<'_>) -> ConfigResult<Vec<TriggerTask>>),
}

/// The running components, by ID.
pub(crate) type Components = BTreeMap<String, Component>;

/// Invokes components until its connection is closed, or a component reports that it has stopped.
pub(crate) type TriggerTask =
    Box<dyn FnOnce(Components, connection::Connection) -> BoxFuture<'static, ()> + Send>;

/// What the tasks of triggers are made from.
pub(crate) struct TriggerContext<'a> {
    /// With the retained components only.
    pub(crate) app: &'a App,
    pub(crate) variables: &'a Variables,
    pub(crate) resources: &'a PodResources<'a>,
}

fn driver(kind: TriggerType) -> Option<&'static Driver> {
    let row = DRIVERS.iter().find(|(known, _)| *known == kind);
    row.map(|(_, driver)| driver)
}

/// The tasks for all triggers of an application.
pub(crate) fn plan(context: &TriggerContext<'_>) -> ConfigResult<Vec<TriggerTask>> {
    let mut tasks = Vec::new();
    for kind in context.app.trigger_types() {
        match driver(kind) {
            Some(Driver::Builtin) => {}
            Some(Driver::Tasks(plan)) => tasks.extend(plan(context)?),
            None => return Err(format!("this node cannot run {}", kind.description).into()),
        }
    }
    Ok(tasks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_declarable_type_has_a_driver() {
        for kind in TriggerType::declarable() {
            assert!(driver(kind).is_some(), "{}", kind.name);
        }
    }

    /// A warm standby keeps only the listener.
    #[test]
    fn a_type_with_tasks_needs_a_pod() {
        for (kind, driver) in DRIVERS {
            assert!(
                kind.needs_pod || matches!(driver, Driver::Builtin),
                "{}",
                kind.name
            );
        }
    }
}
