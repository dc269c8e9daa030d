//! Spin's MQTT trigger: one subscription for each trigger, whose messages are handled in order.

use super::reconnect;
use super::{Components, LOG_CONTEXT, TriggerContext, TriggerTask};
use crate::error::ConfigResult;
use euston_retry::Backoff;
use euston_sandbox::databases::mqtt::{self, Broker, Filter};
use euston_sandbox::databases::{DatabasePools, Error};
use euston_sandbox::{Component, HandleError, LogLevel, Message, Output};
use euston_spin::MqttTrigger;
use std::sync::Arc;

struct Subscriber {
    broker: Broker,
    topic: String,
    filter: Filter,
    component: String,
    pools: DatabasePools,
    output: Arc<dyn Output>,
}

pub(super) fn plan(context: &TriggerContext<'_>) -> ConfigResult<Vec<TriggerTask>> {
    let task = |trigger: &MqttTrigger| -> ConfigResult<TriggerTask> {
        let subscriber = Subscriber::new(trigger, context)
            .map_err(|error| format!("MQTT trigger {:?}: {error}", trigger.id))?;
        Ok(Box::new(|components| Box::pin(subscriber.run(components))))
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
            output: context.resources.output.clone(),
        })
    }

    /// Stays subscribed until the container stops.
    async fn run(self, components: Components) {
        let Some(component) = components.get(&self.component) else {
            return;
        };
        let mut backoff = reconnect::BACKOFF;
        while let Err(error) = self.receive(component, &mut backoff).await {
            reconnect::wait(&mut backoff, "MQTT", &error, &*self.output).await;
        }
    }

    async fn receive(&self, component: &Component, backoff: &mut Backoff) -> Result<(), Error> {
        let mut messages = self
            .pools
            .subscribe_mqtt(&self.broker, &self.filter)
            .await?;
        let subscribed = format!("subscribed to the MQTT topic {:?}", self.topic);
        self.output.log(LogLevel::Info, LOG_CONTEXT, &subscribed);
        backoff.reset();
        loop {
            let mqtt::Message { topic, payload } = messages.next().await?;
            let call = component.deliver(Message::Mqtt {
                topic: topic.clone(),
                payload,
            });
            match messages.keep_alive(call).await {
                Ok(()) => {}
                Err(HandleError::Stopped) => return Ok(()),
                Err(error) => {
                    let id = &self.component;
                    let message =
                        format!("component {id:?} failed on a message of topic {topic:?}: {error}");
                    self.output.log(LogLevel::Error, LOG_CONTEXT, &message);
                }
            }
        }
    }
}
