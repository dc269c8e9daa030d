//! A subscription to a topic filter.

use super::session::{Session, unexpected};
use super::{Broker, check_text};
use crate::Error;
use crate::network::Dialer;
use crate::pool::{CONNECT_TIMEOUT, bounded};
use rumqttc::{Packet, PubAck, PubComp, PubRec, Publish, QoS, Subscribe, SubscribeReasonCode};
use std::pin::pin;
use tokio::time::{Instant, timeout_at};

/// A larger message closes the connection.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// A valid topic filter with its quality of service.
pub struct Filter(Subscribe);

impl Filter {
    /// Checks a filter; `qos` is 0, 1 or 2.
    ///
    /// # Errors
    /// [`Error::Parameter`].
    pub fn new(filter: &str, qos: u8) -> Result<Self, Error> {
        check_text("topic", filter)?;
        if !rumqttc::valid_filter(filter) {
            return Err(Error::Parameter(format!("invalid topic filter {filter:?}")));
        }
        let qos = rumqttc::qos(qos).map_err(|error| Error::Parameter(error.to_string()))?;
        Ok(Self(Subscribe {
            pkid: 1,
            ..Subscribe::new(filter, qos)
        }))
    }
}

/// A published message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The topic that it was published to.
    pub topic: String,
    /// Its content.
    pub payload: Vec<u8>,
}

/// Messages are read on demand, so a backlog stays on the broker.
pub struct Subscription {
    session: Session,
    /// A message that came before the subscription was confirmed.
    early: Option<Publish>,
    /// Owed for the last message.
    acknowledgement: Option<Packet>,
}

impl Subscription {
    pub(crate) async fn open(
        dialer: &Dialer,
        broker: &Broker,
        filter: &Filter,
    ) -> Result<Self, Error> {
        let mut session = Session::connect(dialer, broker).await?;
        session.send(Packet::Subscribe(filter.0.clone())).await?;
        let early = match session.receive(MESSAGE_BYTES_MAX).await? {
            Packet::SubAck(ack) if ack.return_codes.contains(&SubscribeReasonCode::Failure) => {
                return Err(Error::Query("the broker refused the subscription".into()));
            }
            Packet::SubAck(_) => None,
            Packet::Publish(message) => Some(message),
            _ => return Err(unexpected()),
        };
        Ok(Self {
            session,
            early,
            acknowledgement: None,
        })
    }

    /// Acknowledges the previous message and waits for the next.
    ///
    /// # Errors
    /// The connection has failed; subscribe again.
    pub async fn next(&mut self) -> Result<Message, Error> {
        if let Some(packet) = self.acknowledgement.take() {
            self.send(packet).await?;
        }
        let message = match self.early.take() {
            Some(message) => message,
            None => self.receive().await?,
        };
        self.acknowledgement = match message.qos {
            QoS::AtMostOnce => None,
            QoS::AtLeastOnce => Some(Packet::PubAck(PubAck::new(message.pkid))),
            QoS::ExactlyOnce => Some(Packet::PubRec(PubRec::new(message.pkid))),
        };
        Ok(Message {
            topic: message.topic,
            payload: message.payload.into(),
        })
    }

    /// Keeps the connection alive until `work` completes. [`Self::next`] reports a failure of the connection.
    pub async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Ok(result) = timeout_at(self.session.send_by, work.as_mut()).await {
                return result;
            }
            if self.send(Packet::PingReq).await.is_err() {
                return work.await;
            }
        }
    }

    async fn receive(&mut self) -> Result<Publish, Error> {
        let mut awaits_response = false;
        loop {
            // Also due while messages keep coming that need no acknowledgement.
            if Instant::now() >= self.session.send_by {
                if std::mem::replace(&mut awaits_response, true) {
                    let why = "the broker does not respond to pings";
                    return Err(Error::Connection(why.into()));
                }
                self.send(Packet::PingReq).await?;
            }
            let deadline = self.session.send_by;
            let received = timeout_at(deadline, self.session.receive(MESSAGE_BYTES_MAX));
            let Ok(packet) = received.await else { continue };
            awaits_response = false;
            match packet? {
                Packet::Publish(message) => return Ok(message),
                Packet::PubRel(release) => {
                    let complete = PubComp::new(release.pkid);
                    self.send(Packet::PubComp(complete)).await?;
                }
                Packet::PingResp | Packet::SubAck(_) => {}
                _ => return Err(unexpected()),
            }
        }
    }

    async fn send(&mut self, packet: Packet) -> Result<(), Error> {
        bounded(CONNECT_TIMEOUT, Box::pin(self.session.send(packet))).await
    }
}
