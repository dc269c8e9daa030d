//! One connection to a broker.

use super::Broker;
use crate::Error;
use crate::network::Dialer;
use crate::wire::Wire;
use bytes::{Buf, BytesMut};
use ring::rand::{self, SystemRandom};
use rumqttc::{Connect, ConnectReturnCode, Login, Packet, Publish, QoS, mqttbytes};
use std::time::Duration;
use tokio::time::Instant;

/// For packets that carry no message.
pub(super) const CONTROL_BYTES_MAX: usize = 64;

/// The packet type of a message.
const PUBLISH: u8 = 3;

pub(super) struct Session {
    wire: Wire,
    silence_max: Duration,
    /// A message that is too large, without its payload, and the bytes that remain to be discarded.
    skipping: Option<(Publish, usize)>,
    /// When the next packet must be sent, or else the broker may close the connection.
    pub(super) send_by: Instant,
}

impl Session {
    pub(super) async fn connect(dialer: &Dialer, broker: &Broker) -> Result<Self, Error> {
        let mut transport = dialer.connect(&broker.endpoint).await?;
        if broker.is_tls() {
            transport = Box::new(dialer.start_tls(&broker.endpoint.host, transport).await?);
        }
        let mut session = Self {
            wire: Wire::new(transport),
            silence_max: broker.silence_max(),
            skipping: None,
            send_by: Instant::now(),
        };
        let client_id = broker.client_id.clone().map_or_else(random_id, Ok)?;
        let connect = Connect {
            keep_alive: broker.keep_alive,
            login: Some(Login::new(&broker.username, &broker.password)),
            ..Connect::new(client_id)
        };
        session.send(Packet::Connect(connect)).await?;
        match session.receive(CONTROL_BYTES_MAX).await? {
            Packet::ConnAck(ack) if ack.code == ConnectReturnCode::Success => Ok(session),
            Packet::ConnAck(ack) => Err(Error::Connection(format!(
                "the broker refused the connection: {:?}",
                ack.code
            ))),
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn send(&mut self, packet: Packet) -> Result<(), Error> {
        self.send_all(&[packet]).await
    }

    pub(super) async fn send_all(&mut self, packets: &[Packet]) -> Result<(), Error> {
        let mut bytes = BytesMut::with_capacity(packets.iter().map(Packet::size).sum());
        for packet in packets {
            let written = packet.write(&mut bytes, usize::MAX);
            written.map_err(|error| Error::Parameter(error.to_string()))?;
        }
        self.send_by = Instant::now() + self.silence_max;
        self.wire.send(&bytes).await
    }

    /// Reads one packet. Cancel-safe.
    pub(super) async fn receive(&mut self, bytes_max: usize) -> Result<Packet, Error> {
        loop {
            match Packet::read(&mut self.wire.buffer, bytes_max) {
                Err(mqttbytes::Error::InsufficientBytes(_)) => self.wire.fill().await?,
                packet => {
                    self.wire.shrink();
                    return packet.map_err(Error::protocol);
                }
            };
        }
    }

    /// Takes a packet that has arrived. The payload of a larger message is discarded, and the flag is then set.
    pub(super) fn take(&mut self, bytes_max: usize) -> Result<Option<(Packet, bool)>, Error> {
        let buffer = &mut self.wire.buffer;
        if self.skipping.is_none() {
            match Packet::read(buffer, bytes_max) {
                Err(mqttbytes::Error::InsufficientBytes(_)) => return Ok(None),
                Err(mqttbytes::Error::PayloadSizeLimitExceeded(length))
                    if buffer[0] >> 4 == PUBLISH =>
                {
                    let qos = rumqttc::qos(buffer[0] >> 1 & 3).map_err(Error::protocol)?;
                    self.skipping = message_head(buffer, qos, length);
                }
                packet => {
                    self.wire.shrink();
                    return Ok(Some((packet.map_err(Error::protocol)?, false)));
                }
            }
        }
        let skipped = self.skipping.take_if(|(_, left)| {
            let count = buffer.len().min(*left);
            buffer.advance(count);
            *left -= count;
            *left == 0
        });
        Ok(skipped.map(|(message, _)| (Packet::Publish(message), true)))
    }

    /// Waits for more bytes. Cancel-safe.
    pub(super) async fn fill(&mut self) -> Result<(), Error> {
        self.wire.fill().await.map(drop)
    }

    /// Whether an idle session can still be used, without waiting.
    pub(super) fn is_open(&mut self) -> bool {
        Instant::now() < self.send_by && self.wire.is_quiet()
    }
}

/// A message without its payload, and the size of its packet (MQTT 3.1.1, 3.3); `None` until that much has arrived.
fn message_head(bytes: &[u8], qos: QoS, remaining_length: usize) -> Option<(Publish, usize)> {
    let fixed = 2 + bytes.iter().skip(1).position(|byte| byte & 0x80 == 0)?;
    let (length, rest) = bytes.get(fixed..)?.split_first_chunk()?;
    let (topic, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    let mut message = Publish::new(String::from_utf8_lossy(topic), qos, Vec::new());
    if qos != QoS::AtMostOnce {
        message.pkid = u16::from_be_bytes(*rest.first_chunk()?);
    }
    Some((message, fixed + remaining_length))
}

pub(super) fn unexpected() -> Error {
    Error::protocol("an unexpected packet")
}

/// Every broker accepts up to 23 letters and digits.
fn random_id() -> Result<String, Error> {
    let random = rand::generate::<[u8; 8]>(&SystemRandom::new());
    let random = random.map_err(|_| Error::Connection("cannot generate a client ID".into()))?;
    Ok(format!(
        "euston{:016x}",
        u64::from_le_bytes(random.expose())
    ))
}
