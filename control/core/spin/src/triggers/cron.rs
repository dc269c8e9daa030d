//! The cron trigger.

use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Format, Settings, Trigger, TriggerType};
use crate::app::App;
use crate::error::{Error, Result, fail};
use crate::schedule::CronExpression;

/// Each is listed in its pod's status and has a Lease.
const TRIGGERS_MAX: usize = 64;

/// Calendar times. The control plane keeps the schedule, and starts a pod if there is none.
pub const CRON: TriggerType = TriggerType {
    name: "cron",
    description: "a cron trigger",
    export: Export::CRON,
    capabilities: Capabilities::NONE,
    needs_pod: false,
};

pub(super) const FORMAT: Format = Format {
    kind: CRON,
    settings: &[],
    configure: |_, _| {},
    add,
    list: |app| super::erase(&app.cron),
    retain: |app, keep| app.cron.retain(|trigger| keep(trigger)),
};

/// Invokes a component on a schedule.
#[derive(Debug, Clone, PartialEq)]
pub struct CronTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The component's ID.
    pub component: String,
    /// A valid [`CronExpression`].
    pub expression: String,
}

impl Trigger for CronTrigger {
    fn kind(&self) -> TriggerType {
        CRON
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn component(&self) -> Option<&str> {
        Some(&self.component)
    }

    fn config(&self) -> Value {
        json!({"component": self.component, "cron_expression": self.expression})
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CronConfig {
    component: String,
    cron_expression: String,
}

fn add(app: &mut App, id: String, config: Value, _: &Settings) -> Result<()> {
    let config = CronConfig::deserialize(config).map_err(Error::from_display)?;
    CronExpression::parse(&config.cron_expression)?;
    if app.cron.len() == TRIGGERS_MAX {
        fail!("an application can have at most {TRIGGERS_MAX} cron triggers");
    }
    app.cron.push(CronTrigger {
        id,
        component: config.component,
        expression: config.cron_expression,
    });
    Ok(())
}
