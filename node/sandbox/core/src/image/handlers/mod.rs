//! The bindings of the exports that handle messages. This is the only part of the sandbox that knows trigger types.

mod function;
mod messaging;
mod redis;

use crate::host::messaging::BrokerMessage;
use crate::image::inspect::ImageInfo;
use crate::state::Guest;
use euston_interfaces::Export;
use function::{CronMetadata, Function, MqttMetadata};
use messaging::MessagingHandler;
use redis::RedisHandler;
use wasmtime::component::InstancePre;
use wasmtime::{Engine, Store};

/// The exports that [`Handlers`] binds.
const EXPORTS: &[Export] = &[Export::REDIS, Export::CRON, Export::MQTT, Export::MESSAGING];

/// An event for a component, other than an HTTP request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Message {
    /// The payload of a message on a Redis channel.
    Redis(Vec<u8>),
    /// A scheduled run.
    Cron {
        /// The Unix time of its start, in seconds.
        timestamp: u64,
    },
    /// A message on an MQTT topic.
    Mqtt {
        /// The topic that it was published to.
        topic: String,
        /// Its content.
        payload: Vec<u8>,
    },
    /// A message of `wasmcloud:messaging`.
    Messaging(BrokerMessage),
}

/// The message handlers of a component.
#[derive(Default)]
pub(crate) struct Handlers {
    /// `None` for an image without code.
    pub(crate) engine: Option<Engine>,
    redis: Option<RedisHandler>,
    cron: Option<Box<Function>>,
    mqtt: Option<Box<Function>>,
    messaging: Option<Box<MessagingHandler>>,
}

impl Handlers {
    /// Whether the binary exports any.
    pub(super) fn is_exported(info: &ImageInfo) -> bool {
        EXPORTS.iter().any(|export| export.is_in(&info.exports))
    }

    pub(super) fn link(info: &ImageInfo, pre: &InstancePre<Guest>) -> wasmtime::Result<Self> {
        let exported = |export: Export| export.is_in(&info.exports).then(|| pre.clone());
        let redis = exported(Export::REDIS).map(|pre| RedisHandler::link(info, pre));
        let messaging = exported(Export::MESSAGING).map(|pre| MessagingHandler::link(info, pre));
        let function = |export| exported(export).map(|pre| Box::new(Function { pre, export }));
        Ok(Self {
            engine: Some(pre.engine().clone()),
            cron: function(Export::CRON),
            mqtt: function(Export::MQTT),
            redis: redis.transpose()?,
            messaging: messaging.transpose()?,
        })
    }

    /// Instantiates the component and passes it the message. `None` if it has no handler for it. The inner error is the
    /// handler's own.
    pub(crate) async fn call(
        &self,
        store: &mut Store<Guest>,
        message: Message,
    ) -> Option<wasmtime::Result<Result<(), String>>> {
        Some(match message {
            Message::Redis(payload) => self.redis.as_ref()?.call(store, payload).await,
            Message::Messaging(message) => self.messaging.as_ref()?.call(store, message).await,
            Message::Cron { timestamp } => {
                let parameters = (CronMetadata { timestamp },);
                self.cron.as_ref()?.call(store, parameters).await
            }
            Message::Mqtt { topic, payload } => {
                let parameters = (payload, MqttMetadata { topic });
                self.mqtt.as_ref()?.call(store, parameters).await
            }
        })
    }
}
