//! One connection to a broker.

use super::Broker;
use crate::Error;
use crate::network::Dialer;
use crate::wire::Wire;
use bytes::BytesMut;
use ring::rand::{self, SystemRandom};
use rumqttc::{Connect, ConnectReturnCode, Login, Packet, mqttbytes};
use std::time::Duration;
use tokio::time::Instant;

/// For packets that carry no message.
pub(super) const CONTROL_BYTES_MAX: usize = 64;

pub(super) struct Session {
    wire: Wire,
    silence_max: Duration,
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
        let mut bytes = BytesMut::with_capacity(packet.size());
        let written = packet.write(&mut bytes, usize::MAX);
        written.map_err(|error| Error::Parameter(error.to_string()))?;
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

    /// Whether an idle session can still be used, without waiting.
    pub(super) fn is_open(&mut self) -> bool {
        Instant::now() < self.send_by && self.wire.is_quiet()
    }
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
