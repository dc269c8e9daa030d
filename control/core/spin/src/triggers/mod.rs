//! Triggers: the events on which a host invokes components.
//!
//! Each type is a module and a row of [`FORMATS`]. Code that is not about one type asks [`App::triggers`] and the
//! [`TriggerType`] of each. Settings have the same form in a manifest and in a locked application.

mod command;
mod cron;
mod http;
mod mqtt;
mod redis;

use std::collections::BTreeMap;

use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use serde::Deserialize;
use serde_json::{Map, Value};

pub use self::command::{COMMAND, CommandTrigger};
pub use self::cron::{CRON, CronTrigger};
pub use self::http::{HTTP, Handler, HttpTrigger, StaticResponse};
pub use self::mqtt::{MQTT, MqttBroker, MqttTrigger};
pub use self::redis::{REDIS, RedisTrigger};
use crate::app::App;
use crate::error::{Context, Error, Result, fail};

/// The trigger types that an application can declare.
const FORMATS: &[Format] = &[
    http::FORMAT,
    redis::FORMAT,
    mqtt::FORMAT,
    cron::FORMAT,
    command::FORMAT,
];

/// What all triggers of one type require.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TriggerType {
    /// As a manifest spells it.
    pub name: &'static str,
    /// Completes the sentence "the component has ...".
    pub description: &'static str,
    /// What the component must export.
    pub export: Export,
    /// What the host uses on the application's behalf to receive the events.
    pub capabilities: Capabilities,
    /// Events are received only while a pod runs. Such an application has no warm standby, and an event does not scale
    /// it up from zero.
    pub needs_pod: bool,
}

impl TriggerType {
    /// The types that an application can declare.
    pub fn declarable() -> impl Iterator<Item = Self> {
        FORMATS.iter().map(|format| format.kind)
    }
}

/// A trigger of any type.
pub trait Trigger: Sync {
    /// Its type.
    fn kind(&self) -> TriggerType;

    /// Its ID.
    fn id(&self) -> &str;

    /// The ID of the component that it invokes; `None` if the host handles the event itself.
    fn component(&self) -> Option<&str>;

    /// What its component must export.
    fn export(&self) -> Export {
        self.kind().export
    }

    /// Its settings in which variables are expanded.
    fn templates(&self) -> Vec<&String> {
        Vec::new()
    }

    /// Its `trigger_config` in a locked application.
    fn config(&self) -> Value;
}

/// How the triggers of one type are parsed, and where an [`App`] keeps them.
struct Format {
    kind: TriggerType,
    /// The names of its application-wide settings, in `[application.trigger.TYPE]`.
    settings: &'static [&'static str],
    /// Stores those settings, if the application keeps them.
    configure: fn(&mut App, &Settings),
    /// Parses and appends a trigger, given its ID, its settings and the application-wide settings.
    add: fn(&mut App, String, Value, &Settings) -> Result<()>,
    list: fn(&App) -> Vec<&dyn Trigger>,
    retain: fn(&mut App, &Filter<'_>),
}

type Settings = BTreeMap<String, String>;

type Filter<'a> = dyn Fn(&dyn Trigger) -> bool + 'a;

fn erase<T: Trigger>(triggers: &[T]) -> Vec<&dyn Trigger> {
    triggers.iter().map(|one| one as &dyn Trigger).collect()
}

impl App {
    /// All triggers: by type, and then in declaration order.
    pub fn triggers(&self) -> Vec<&dyn Trigger> {
        let lists = FORMATS.iter().map(|format| (format.list)(self));
        lists.flatten().collect()
    }

    /// The types of which it has a trigger.
    pub fn trigger_types(&self) -> Vec<TriggerType> {
        let mut types: Vec<_> = self.triggers().iter().map(|one| one.kind()).collect();
        types.dedup();
        types
    }

    /// The capabilities that the triggers need, in addition to those that the components import.
    pub fn trigger_capabilities(&self) -> Capabilities {
        let types = self.trigger_types().into_iter();
        types.fold(Capabilities::NONE, |all, kind| all | kind.capabilities)
    }

    /// Whether one of its triggers [needs a pod](TriggerType::needs_pod).
    pub fn needs_pod(&self) -> bool {
        self.trigger_types().iter().any(|kind| kind.needs_pod)
    }

    /// Checks that a component with these exports has a handler for each of its triggers.
    ///
    /// # Errors
    /// Names the first trigger type without one.
    pub fn check_exports(&self, component: &str, exports: &[String]) -> Result<()> {
        for trigger in self.triggers() {
            let (kind, export) = (trigger.kind(), trigger.export());
            if trigger.component() == Some(component) && !export.is_in(exports) {
                let remedy = match kind == HTTP {
                    true if Export::HTTP.is_in(exports) => "remove the trigger's executor",
                    true if Export::COMMAND.is_in(exports) => {
                        "if it is a CGI program, give the trigger executor = { type = \"wagi\" }"
                    }
                    _ => "rebuild it with a current Spin SDK",
                };
                fail!(
                    "it has {} but exports no {} handler; {remedy}",
                    kind.description,
                    export.name
                );
            }
        }
        Ok(())
    }

    pub(crate) fn retain_triggers(&mut self, keep: &Filter<'_>) {
        for format in FORMATS {
            (format.retain)(self, keep);
        }
    }
}

/// Adds triggers to an application.
pub(crate) struct TriggerParser<'a> {
    app: &'a mut App,
    /// The application-wide settings for each row of [`FORMATS`].
    settings: Vec<Settings>,
}

impl<'a> TriggerParser<'a> {
    /// `tables` are the application-wide settings by trigger type.
    pub(crate) fn new(app: &'a mut App, tables: &Map<String, Value>) -> Result<Self> {
        let mut settings = Vec::new();
        for format in FORMATS {
            let name = format.kind.name;
            let setting = read_settings(tables.get(name), format.settings);
            let setting = setting.at(format_args!("application.trigger.{name}"))?;
            (format.configure)(app, &setting);
            settings.push(setting);
        }
        Ok(Self { app, settings })
    }

    pub(crate) fn add(&mut self, id: &str, kind: &str, config: Value) -> Result<()> {
        let mut rows = FORMATS.iter().zip(&self.settings);
        let Some((format, setting)) = rows.find(|(format, _)| format.kind.name == kind) else {
            let names: Vec<_> = TriggerType::declarable().map(|kind| kind.name).collect();
            fail!(
                "trigger {id:?}: trigger type {kind:?} is not supported; the supported types are {}",
                names.join(", ")
            );
        };
        let added = (format.add)(self.app, id.to_owned(), config, setting);
        added.at(format_args!("trigger {id:?}"))
    }
}

/// Reads a type's table, which may have only the settings `names`.
fn read_settings(table: Option<&Value>, names: &[&str]) -> Result<Settings> {
    // The values are copied for every trigger.
    const BYTES_MAX: usize = 2048;
    let table = table.map(Settings::deserialize);
    let mut table = (table.transpose().map_err(Error::from_display)?).unwrap_or_default();
    table.remove("type");
    for (name, value) in &table {
        if !names.contains(&name.as_str()) {
            fail!("unknown field {name:?}, expected one of {names:?}");
        }
        if value.len() > BYTES_MAX {
            fail!("{name} is longer than {BYTES_MAX} bytes");
        }
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{app, assert_fails};

    #[test]
    fn requirements_follow_from_the_retained_triggers() {
        let none = Capabilities::NONE;
        for (components, types, capabilities, needs_pod) in [
            ("", &[HTTP, REDIS][..], Capabilities::DATABASES, true),
            ("web,stock", &[HTTP], none, false),
            ("worker", &[REDIS], Capabilities::DATABASES, true),
        ] {
            let app = app().retain(components).unwrap();
            assert_eq!(app.trigger_types(), types, "{components}");
            assert_eq!(app.trigger_capabilities(), capabilities, "{components}");
            assert_eq!(app.needs_pod(), needs_pod, "{components}");
        }
    }

    #[test]
    fn a_component_needs_the_exports_of_its_own_triggers_only() {
        let http = ["wasi:http/incoming-handler@0.2.0".to_owned()];
        let redis = ["fermyon:spin/inbound-redis".to_owned()];
        assert_eq!(app().check_exports("web", &http), Ok(()));
        assert_eq!(app().check_exports("worker", &redis), Ok(()));
        assert_fails(
            app().check_exports("web", &redis),
            "an HTTP trigger but exports no wasi:http",
        );
        assert_fails(
            app().check_exports("worker", &http),
            "a Redis trigger but exports no inbound-redis",
        );
    }
}
