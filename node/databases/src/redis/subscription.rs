//! A subscription to Redis channels.

use super::Reply;
use super::session::{Session, pack};
use crate::network::Dialer;
use crate::url::ServerUrl;
use crate::{Charge, Error, Unlimited};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout_at};

/// Silence after which the server is pinged, and then the time that it has to respond.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// Redis's default limit for the output buffer of a subscriber.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// A published message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The channel that it was published to.
    pub channel: String,
    /// Its content.
    pub payload: Vec<u8>,
}

/// Messages are read on demand, so a backlog stays on the server.
pub struct Subscription {
    session: Session,
    /// The part of the next message that has arrived.
    partial: Charge,
    /// When the current wait for the server ends.
    deadline: Option<Instant>,
    /// The unsent part of the outstanding ping.
    ping: Option<&'static [u8]>,
}

impl Subscription {
    pub(crate) async fn open(
        dialer: &Dialer,
        url: &ServerUrl,
        channels: &[String],
    ) -> Result<Self, Error> {
        let mut session = Session::connect(dialer, url).await?;
        let mut words = vec![&b"SUBSCRIBE"[..]];
        words.extend(channels.iter().map(String::as_bytes));
        session.wire.send(&pack(&words)).await?;
        // The command is atomic, so the first confirmation stands for all. `next` skips the others.
        session.receive(&mut Charge::for_control()).await?;
        Ok(Self {
            session,
            partial: Charge::new(&(Arc::new(Unlimited) as _), MESSAGE_BYTES_MAX),
            deadline: None,
            ping: None,
        })
    }

    /// Waits for the next message. Cancel-safe.
    ///
    /// # Errors
    /// The connection has failed; subscribe again.
    pub async fn next(&mut self) -> Result<Message, Error> {
        loop {
            let deadline = *self
                .deadline
                .get_or_insert_with(|| Instant::now() + PING_INTERVAL);
            let received = timeout_at(deadline, self.receive()).await;
            self.deadline = None;
            let Ok(reply) = received else {
                if self.ping.replace(b"*1\r\n$4\r\nPING\r\n").is_some() {
                    return Err(Error::Connection(
                        "the server does not respond to pings".into(),
                    ));
                }
                continue;
            };
            self.ping = None;
            self.partial.shrink(usize::MAX);
            if let Reply::Array(parts) = reply?
                && let Ok(
                    [
                        Reply::Bytes(kind),
                        Reply::Bytes(channel),
                        Reply::Bytes(payload),
                    ],
                ) = <[Reply; 3]>::try_from(parts)
                && kind == b"message"
            {
                return Ok(Message {
                    channel: String::from_utf8_lossy(&channel).into_owned(),
                    payload,
                });
            }
        }
    }

    async fn receive(&mut self) -> Result<Reply, Error> {
        if let Some(unsent) = &mut self.ping {
            self.session.wire.transport.write_all_buf(unsent).await?;
            self.session.wire.transport.flush().await?;
        }
        self.session.receive(&mut self.partial).await
    }
}
