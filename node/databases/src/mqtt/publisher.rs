//! Publishes messages. All of a container's callers with the same settings share one connection: a second one with the
//! same client ID would close the first.

use super::session::{CONTROL_BYTES_MAX, Session, unexpected};
use super::{Broker, check_text};
use crate::network::Dialer;
use crate::pool::{CONNECT_TIMEOUT, bounded};
use crate::{Charge, Error, Limits};
use parking_lot::Mutex;
use rumqttc::{Packet, PubRel, Publish, QoS};
use std::sync::Arc;

/// Brokers of one container. Beyond it, the oldest one without a publisher is closed.
const CONNECTIONS_MAX: usize = 64;
/// Only one message is in flight on a connection.
const PACKET_ID: u16 = 1;

struct Connection {
    dialer: Dialer,
    broker: Broker,
    /// Empty before the first message, and after one that failed or was cancelled.
    session: tokio::sync::Mutex<Option<Session>>,
}

/// The connections of one container.
#[derive(Default)]
pub(crate) struct Publishers(Mutex<Vec<Arc<Connection>>>);

impl Publishers {
    pub(crate) fn open(
        &self,
        dialer: &Dialer,
        broker: Broker,
        limits: Arc<dyn Limits>,
    ) -> Result<Publisher, Error> {
        let mut all = self.0.lock();
        let connection = match all.iter().find(|known| known.broker == broker) {
            Some(known) => known.clone(),
            None => {
                if all.len() == CONNECTIONS_MAX {
                    let unused = all.iter().position(|one| Arc::strong_count(one) == 1);
                    all.remove(unused.ok_or(Error::TooManyConnections)?);
                }
                let new = Arc::new(Connection {
                    dialer: dialer.clone(),
                    broker,
                    session: None.into(),
                });
                all.push(new.clone());
                new
            }
        };
        Ok(Publisher { connection, limits })
    }
}

/// Connects when it has a message, and again if the connection was closed in the meantime.
pub struct Publisher {
    connection: Arc<Connection>,
    limits: Arc<dyn Limits>,
}

impl Publisher {
    /// Sends a message, and waits for the acknowledgement that `qos` asks for.
    ///
    /// # Errors
    /// [`Error::Parameter`] for an invalid topic. After [`Error::Connection`], the broker may have the message.
    pub async fn publish(&self, topic: String, payload: Vec<u8>, qos: QoS) -> Result<(), Error> {
        check_text("topic", &topic)?;
        if topic.is_empty() || !rumqttc::valid_topic(&topic) {
            let why = "a topic must not be empty or contain '+' or '#'";
            return Err(Error::Parameter(why.into()));
        }
        // The message and its encoded form.
        let _memory = Charge::of(&self.limits, 2 * (topic.len() + payload.len()))?;
        let message = Publish {
            pkid: PACKET_ID,
            ..Publish::new(topic, qos, payload)
        };
        bounded(CONNECT_TIMEOUT, Box::pin(self.connection.publish(message))).await
    }
}

impl Connection {
    async fn publish(&self, message: Publish) -> Result<(), Error> {
        let mut idle = self.session.lock().await;
        idle.take_if(|session| !session.is_open());
        let mut session = match idle.take() {
            Some(session) => session,
            None => Session::connect(&self.dialer, &self.broker).await?,
        };
        let qos = message.qos;
        session.send(Packet::Publish(message)).await?;
        if qos != QoS::AtMostOnce {
            match (qos, session.receive(CONTROL_BYTES_MAX).await?) {
                (QoS::AtLeastOnce, Packet::PubAck(_)) => {}
                (QoS::ExactlyOnce, Packet::PubRec(_)) => {
                    session.send(Packet::PubRel(PubRel::new(PACKET_ID))).await?;
                    let Packet::PubComp(_) = session.receive(CONTROL_BYTES_MAX).await? else {
                        return Err(unexpected());
                    };
                }
                _ => return Err(unexpected()),
            }
        }
        *idle = Some(session);
        Ok(())
    }
}
