//! Reading and writing MySQL packets.

use crate::wire::Wire;
use crate::{Charge, Error, Transport};
use bytes::BytesMut;
use mysql_common::constants::{CapabilityFlags, Command};
use mysql_common::io::ParseBuf;
use mysql_common::packets::ErrPacket;
use mysql_common::proto::codec::PacketCodec;
use mysql_common::proto::{MyDeserialize, MySerialize};

pub(super) const OK: u8 = 0x00;
/// Ends a list of columns or rows. During login it requests another plugin.
pub(super) const EOF: u8 = 0xFE;
const ERR: u8 = 0xFF;
/// The protocol's maximum. The caller's memory limit applies first.
pub(super) const PACKET_BYTES_MAX: u32 = 1 << 30;

pub(super) struct Packets {
    pub(super) wire: Wire,
    codec: PacketCodec,
}

impl Packets {
    pub(super) fn new(transport: Box<dyn Transport>) -> Self {
        let mut codec = PacketCodec::default();
        codec.max_allowed_packet = PACKET_BYTES_MAX as usize;
        Self {
            wire: Wire::new(transport),
            codec,
        }
    }

    /// Reads a packet, charging it while it arrives. An error packet becomes [`Error::Query`].
    pub(super) async fn read(&mut self, charge: &mut Charge) -> Result<Vec<u8>, Error> {
        let (mut packet, before) = (Vec::new(), charge.bytes());
        while !self
            .codec
            .decode(&mut self.wire.buffer, &mut packet)
            .map_err(Error::protocol)?
        {
            charge.grow(self.wire.fill().await?.len())?;
        }
        self.wire.shrink();
        charge.shrink(charge.bytes() - before);
        if packet.first() != Some(&ERR) {
            return Ok(packet);
        }
        // Errors sent in place of the greeting have no SQLSTATE.
        let error: ErrPacket<'_> = parse(&packet, CapabilityFlags::CLIENT_PROTOCOL_41)
            .or_else(|_| parse(&packet, CapabilityFlags::empty()))?;
        Err(Error::Query(error.to_string()))
    }

    pub(super) async fn write(&mut self, mut packet: &[u8]) -> Result<(), Error> {
        let mut framed = BytesMut::new();
        self.codec
            .encode(&mut packet, &mut framed)
            .map_err(|error| Error::Connection(error.to_string()))?;
        self.wire.send(&framed).await
    }

    /// Writes the first packet of an exchange.
    pub(super) async fn begin(&mut self, packet: &[u8]) -> Result<(), Error> {
        self.codec.reset_seq_id();
        self.write(packet).await
    }

    pub(super) async fn command(&mut self, command: Command, argument: &[u8]) -> Result<(), Error> {
        self.begin(&[&[command as u8], argument].concat()).await
    }
}

pub(super) fn parse<'a, T: MyDeserialize<'a>>(
    packet: &'a [u8],
    context: T::Ctx,
) -> Result<T, Error> {
    ParseBuf(packet).parse(context).map_err(Error::protocol)
}

pub(super) fn serialize(packet: &impl MySerialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    packet.serialize(&mut bytes);
    bytes
}
