//! Spin's MQTT trigger: one subscription for each trigger, whose messages are handled in order.

use super::connection::Connection;
use super::inbox::{Call, Inbox};
use super::{Components, TriggerContext, TriggerTask};
use crate::error::ConfigResult;
use euston_databases::mqtt::{self, Broker, Filter, Received};
use euston_sandbox::databases::{DatabasePools, Error};
use euston_sandbox::{Component, LogLevel, Message};
use euston_spin::MqttTrigger;

struct Subscriber {
    broker: Broker,
    topic: String,
    filter: Filter,
    component: String,
    pools: DatabasePools,
}

pub(super) fn plan(context: &TriggerContext<'_>) -> ConfigResult<Vec<TriggerTask>> {
    let task = |trigger: &MqttTrigger| -> ConfigResult<TriggerTask> {
        let subscriber = Subscriber::new(trigger, context)
            .map_err(|error| format!("MQTT trigger {:?}: {error}", trigger.id))?;
        Ok(Box::new(|components, connection| {
            Box::pin(subscriber.run(components, connection))
        }))
    };
    context.app.mqtt.iter().map(task).collect()
}

impl Subscriber {
    fn new(trigger: &MqttTrigger, context: &TriggerContext<'_>) -> ConfigResult<Self> {
        let expand = |template: &str| context.variables.expand(template);
        let broker = Broker::new(
            &expand(&trigger.broker.address)?,
            &expand(&trigger.broker.username)?,
            &expand(&trigger.broker.password)?,
            trigger.broker.keep_alive.into(),
        )?;
        if broker.has_client_id() {
            return Err(
                "remove client_id from the address: each subscription needs its own".into(),
            );
        }
        let topic = expand(&trigger.topic)?;
        Ok(Self {
            broker,
            filter: Filter::new(&topic, trigger.qos)?,
            topic,
            component: trigger.component.clone(),
            pools: context.resources.pools(),
        })
    }

    async fn run(self, components: Components, connection: Connection) {
        let Some(component) = components.get(&self.component) else {
            return;
        };
        let (inbox, handling) = Inbox::new(&connection);
        let reading = async {
            connection
                .maintain("MQTT", || self.receive(component, &connection, &inbox))
                .await;
            drop(inbox);
        };
        tokio::join!(reading, handling);
    }

    async fn receive(
        &self,
        component: &Component,
        connection: &Connection,
        inbox: &Inbox,
    ) -> Result<(), Error> {
        let subscribing = self.pools.subscribe_mqtt(&self.broker, &self.filter);
        let Some(mut messages) = connection
            .closing
            .run_until_cancelled(subscribing)
            .await
            .transpose()?
        else {
            return Ok(());
        };
        connection.subscribed(&format!("MQTT topic {:?}", self.topic));
        loop {
            match messages.receive(connection.closing.cancelled()).await? {
                Received::Message(mqtt::Message { topic, payload }) => {
                    let (origin, bytes) = (format!("topic {topic:?}"), topic.len() + payload.len());
                    let call = Call {
                        id: self.component.clone(),
                        component: component.clone(),
                        message: Message::Mqtt { topic, payload },
                    };
                    messages
                        .keep_alive(inbox.push(origin, vec![call], bytes))
                        .await;
                }
                Received::Skipped(topic) => {
                    let message =
                        format!("skipped a message of topic {topic:?}: it is larger than 16 MiB");
                    connection.log(LogLevel::Error, &message);
                }
                Received::End => return Ok(()),
            }
        }
    }
}
