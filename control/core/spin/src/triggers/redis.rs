//! The Redis trigger.

use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Format, Settings, Trigger, TriggerType};
use crate::app::App;
use crate::error::{Error, Result, fail};

/// Messages on a Redis channel. Only a running pod is subscribed.
pub const REDIS: TriggerType = TriggerType {
    name: "redis",
    description: "a Redis trigger",
    export: Export::REDIS,
    capabilities: Capabilities::DATABASES,
    needs_pod: true,
};

pub(super) const FORMAT: Format = Format {
    kind: REDIS,
    settings: &["address"],
    configure: |_, _| {},
    add,
    list: |app| super::erase(&app.redis),
    retain: |app, keep| app.redis.retain(|trigger| keep(trigger)),
};

/// Invokes a component for each message on a Redis channel.
#[derive(Debug, Clone, PartialEq)]
pub struct RedisTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The component's ID.
    pub component: String,
    /// The server's URL, as a template. The application's default is already applied.
    pub address: String,
    /// The channel, as a template.
    pub channel: String,
}

impl Trigger for RedisTrigger {
    fn kind(&self) -> TriggerType {
        REDIS
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn component(&self) -> Option<&str> {
        Some(&self.component)
    }

    fn templates(&self) -> Vec<&String> {
        vec![&self.address, &self.channel]
    }

    fn config(&self) -> Value {
        json!({"component": self.component, "address": self.address, "channel": self.channel})
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RedisConfig {
    component: String,
    channel: String,
    address: Option<String>,
    /// Older versions of Spin accept this field and give it no meaning.
    #[serde(rename = "executor")]
    _executor: Option<Value>,
}

fn add(app: &mut App, id: String, config: Value, settings: &Settings) -> Result<()> {
    let config = RedisConfig::deserialize(config).map_err(Error::from_display)?;
    let Some(address) = config.address.or(settings.get("address").cloned()) else {
        fail!("set address in the trigger or in [application.trigger.redis]");
    };
    app.redis.push(RedisTrigger {
        id,
        component: config.component,
        address,
        channel: config.channel,
    });
    Ok(())
}
