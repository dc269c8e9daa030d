//! The command trigger.

use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Format, Trigger, TriggerType};
use crate::error::Error;

/// Runs a component once, from its start to its exit. This is also the trigger of a command without a manifest.
pub const COMMAND: TriggerType = TriggerType {
    name: "command",
    description: "a command trigger",
    export: Export::COMMAND,
    capabilities: Capabilities::NONE,
    needs_pod: true,
};

pub(super) const FORMAT: Format = Format {
    kind: COMMAND,
    settings: &[],
    configure: |_, _| {},
    add: |app, id, config, _| {
        let CommandConfig { component } =
            CommandConfig::deserialize(config).map_err(Error::from_display)?;
        app.command.push(CommandTrigger { id, component });
        Ok(())
    },
    list: |app| super::erase(&app.command),
    retain: |app, keep| app.command.retain(|trigger| keep(trigger)),
};

/// Runs a component when its container starts.
#[derive(Debug, Clone, PartialEq)]
pub struct CommandTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The component's ID.
    pub component: String,
}

impl Trigger for CommandTrigger {
    fn kind(&self) -> TriggerType {
        COMMAND
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn component(&self) -> Option<&str> {
        Some(&self.component)
    }

    fn config(&self) -> Value {
        json!({"component": self.component})
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CommandConfig {
    component: String,
}
