//! A subscription to a topic filter.

use super::session::{Session, unexpected};
use super::{Broker, check_text};
use crate::Error;
use crate::network::Dialer;
use crate::pool::{CONNECT_TIMEOUT, bounded};
use rumqttc::{Packet, PubAck, PubComp, PubRec, QoS, Subscribe, SubscribeReasonCode, Unsubscribe};
use std::pin::pin;
use tokio::time::{Instant, timeout_at};

/// A larger message is skipped.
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

/// What a subscription yields.
#[doc(hidden)]
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    Message(Message),
    /// The topic of a message above 16 MiB.
    Skipped(String),
    /// The broker has ended the subscription, and has sent what it still had.
    End,
}

/// Messages are read on demand, so a backlog stays on the broker.
pub struct Subscription {
    session: Session,
    /// A message that came before the subscription was confirmed.
    early: Option<(Packet, bool)>,
    /// Sent in one write when the read buffer has no further packet, which bounds it.
    unsent: Vec<Packet>,
    /// `None` once it is sent.
    unsubscribe: Option<Unsubscribe>,
    /// Set once the broker has confirmed that: whether no message has come since the last ping.
    is_drained: Option<bool>,
}

impl Subscription {
    pub(crate) async fn open(
        dialer: &Dialer,
        broker: &Broker,
        filter: &Filter,
    ) -> Result<Self, Error> {
        let mut session = Session::connect(dialer, broker).await?;
        session.send(Packet::Subscribe(filter.0.clone())).await?;
        let early = loop {
            match session.take(MESSAGE_BYTES_MAX)? {
                Some((Packet::SubAck(ack), _))
                    if ack.return_codes.contains(&SubscribeReasonCode::Failure) =>
                {
                    return Err(Error::Query("the broker refused the subscription".into()));
                }
                Some((Packet::SubAck(_), _)) => break None,
                message @ Some((Packet::Publish(_), _)) => break message,
                Some(_) => return Err(unexpected()),
                None => session.fill().await?,
            }
        };
        let topics = filter
            .0
            .filters
            .iter()
            .map(|one| one.path.clone())
            .collect();
        Ok(Self {
            session,
            early,
            unsent: Vec::new(),
            unsubscribe: Some(Unsubscribe { pkid: 2, topics }),
            is_drained: None,
        })
    }

    /// Waits for the next message of at most 16 MiB. Earlier ones are acknowledged before it waits.
    ///
    /// # Errors
    /// The connection has failed; subscribe again.
    pub async fn next(&mut self) -> Result<Message, Error> {
        loop {
            if let Received::Message(message) = self.receive(std::future::pending()).await? {
                return Ok(message);
            }
        }
    }

    /// Keeps the connection alive until `work` completes. [`Self::next`] reports a failure of the connection.
    pub async fn keep_alive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Ok(result) = timeout_at(self.session.send_by, work.as_mut()).await {
                return result;
            }
            self.unsent.push(Packet::PingReq);
            if self.flush().await.is_err() {
                return work.await;
            }
        }
    }

    /// As [`Self::next`], and unsubscribes when `closing` completes.
    #[doc(hidden)]
    pub async fn receive(&mut self, closing: impl Future<Output = ()>) -> Result<Received, Error> {
        let (mut closing, mut awaits_response) = (pin!(closing), false);
        loop {
            while let Some((packet, is_skipped)) = self.take()? {
                if let Some(received) = self.accept(packet, is_skipped)? {
                    return Ok(received);
                }
            }
            // Also due while messages keep coming that need no acknowledgement.
            if Instant::now() >= self.session.send_by {
                if std::mem::replace(&mut awaits_response, true) {
                    let why = "the broker does not respond to pings";
                    return Err(Error::Connection(why.into()));
                }
                self.unsent.push(Packet::PingReq);
            }
            self.flush().await?;
            tokio::select! {
                biased;
                () = &mut closing, if self.unsubscribe.is_some() => {
                    self.unsent.extend(self.unsubscribe.take().map(Packet::Unsubscribe));
                }
                filled = timeout_at(self.session.send_by, self.session.fill()) => {
                    awaits_response &= filled.ok().transpose()?.is_none();
                }
            }
        }
    }

    fn take(&mut self) -> Result<Option<(Packet, bool)>, Error> {
        match self.early.take() {
            None => self.session.take(MESSAGE_BYTES_MAX),
            early => Ok(early),
        }
    }

    fn accept(&mut self, packet: Packet, is_skipped: bool) -> Result<Option<Received>, Error> {
        match (packet, self.is_drained) {
            (Packet::Publish(message), _) => {
                self.is_drained = self.is_drained.and(Some(false));
                self.unsent.extend(match message.qos {
                    QoS::AtMostOnce => None,
                    QoS::AtLeastOnce => Some(Packet::PubAck(PubAck::new(message.pkid))),
                    QoS::ExactlyOnce => Some(Packet::PubRec(PubRec::new(message.pkid))),
                });
                let (topic, payload) = (message.topic, message.payload.to_vec());
                return Ok(Some(match is_skipped {
                    true => Received::Skipped(topic),
                    false => Received::Message(Message { topic, payload }),
                }));
            }
            (Packet::PubRel(release), _) => {
                self.is_drained = self.is_drained.and(Some(false));
                self.unsent
                    .push(Packet::PubComp(PubComp::new(release.pkid)));
            }
            // A broker may still send the messages that it has queued (MQTT 3.1.1, 3.10.4).
            (Packet::UnsubAck(_), _) | (Packet::PingResp, Some(false)) => {
                self.is_drained = Some(true);
                self.unsent.push(Packet::PingReq);
            }
            (Packet::PingResp, Some(true)) => return Ok(Some(Received::End)),
            (Packet::PingResp | Packet::SubAck(_), _) => {}
            _ => return Err(unexpected()),
        }
        Ok(None)
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let packets = std::mem::take(&mut self.unsent);
        if packets.is_empty() {
            return Ok(());
        }
        bounded(CONNECT_TIMEOUT, Box::pin(self.session.send_all(&packets))).await
    }
}
