//! The MQTT trigger.

use euston_interfaces::Export;
use euston_interfaces::policy::Capabilities;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Format, Settings, Trigger, TriggerType};
use crate::app::App;
use crate::error::{Error, Result, fail};

/// Each has its own connection.
const TRIGGERS_MAX: usize = 64;
const KEEP_ALIVE_DEFAULT: &str = "60";

/// Messages on an MQTT topic. Only a running pod is subscribed.
pub const MQTT: TriggerType = TriggerType {
    name: "mqtt",
    description: "an MQTT trigger",
    export: Export::MQTT,
    capabilities: Capabilities::DATABASES,
    needs_pod: true,
};

pub(super) const FORMAT: Format = Format {
    kind: MQTT,
    settings: &["address", "username", "password", "keep_alive_interval"],
    configure: |_, _| {},
    add,
    list: |app| super::erase(&app.mqtt),
    retain: |app, keep| app.mqtt.retain(|trigger| keep(trigger)),
};

/// Invokes a component for each message that matches a topic filter.
#[derive(Debug, Clone, PartialEq)]
pub struct MqttTrigger {
    /// The trigger's ID.
    pub id: String,
    /// The component's ID.
    pub component: String,
    /// The same for all triggers of an application.
    pub broker: MqttBroker,
    /// The topic filter, as a template.
    pub topic: String,
    /// The quality of service: 0, 1 or 2.
    pub qos: u8,
}

/// The settings in `[application.trigger.mqtt]`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct MqttBroker {
    /// The URL, as a template.
    pub address: String,
    /// A template; may be empty.
    pub username: String,
    /// A template; may be empty.
    pub password: String,
    /// In seconds; 0 turns it off.
    #[serde(rename = "keep_alive_interval", serialize_with = "as_text")]
    pub keep_alive: u16,
}

fn as_text<S: serde::Serializer>(number: &u16, to: S) -> std::result::Result<S::Ok, S::Error> {
    to.collect_str(number)
}

impl Trigger for MqttTrigger {
    fn kind(&self) -> TriggerType {
        MQTT
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn component(&self) -> Option<&str> {
        Some(&self.component)
    }

    fn templates(&self) -> Vec<&String> {
        let broker = &self.broker;
        vec![
            &broker.address,
            &broker.username,
            &broker.password,
            &self.topic,
        ]
    }

    fn config(&self) -> Value {
        json!({"component": self.component, "topic": self.topic, "qos": self.qos.to_string()})
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MqttConfig {
    component: String,
    topic: String,
    qos: String,
}

fn add(app: &mut App, id: String, config: Value, settings: &Settings) -> Result<()> {
    let config = MqttConfig::deserialize(config).map_err(Error::from_display)?;
    let setting = |name: &str| settings.get(name).cloned();
    let Some(address) = setting("address") else {
        fail!("set address in [application.trigger.mqtt]");
    };
    let keep_alive = setting("keep_alive_interval").unwrap_or(KEEP_ALIVE_DEFAULT.to_owned());
    let Ok(keep_alive) = keep_alive.parse() else {
        fail!("keep_alive_interval is {keep_alive:?}; expected 0 to 65535 seconds");
    };
    let Ok(qos @ 0..=2) = config.qos.parse::<u8>() else {
        fail!("qos is {:?}; expected \"0\", \"1\" or \"2\"", config.qos);
    };
    if app.mqtt.len() == TRIGGERS_MAX {
        fail!("an application can have at most {TRIGGERS_MAX} MQTT triggers");
    }
    app.mqtt.push(MqttTrigger {
        id,
        component: config.component,
        broker: MqttBroker {
            address,
            username: setting("username").unwrap_or_default(),
            password: setting("password").unwrap_or_default(),
            keep_alive,
        },
        topic: config.topic,
        qos,
    });
    Ok(())
}
