//! The connection phase of the MySQL protocol: greeting, TLS and authentication.

use super::Address;
use super::packets::{EOF, OK, PACKET_BYTES_MAX, Packets, parse, serialize};
use crate::network::Dialer;
use crate::wire::Wire;
use crate::{Charge, Error};
use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin, Context, Response};
use mysql_common::collations::CollationId;
use mysql_common::constants::CapabilityFlags as Flags;
use mysql_common::packets::{
    AuthPlugin, AuthSwitchRequest, HandshakePacket, HandshakeResponse, SslRequest,
};

/// Omits `CLIENT_LOCAL_FILES`, with which a server can request files of the client.
pub(super) const CAPABILITIES: Flags = Flags::CLIENT_PROTOCOL_41
    .union(Flags::CLIENT_LONG_PASSWORD)
    .union(Flags::CLIENT_SECURE_CONNECTION)
    .union(Flags::CLIENT_TRANSACTIONS)
    .union(Flags::CLIENT_MULTI_RESULTS)
    .union(Flags::CLIENT_PS_MULTI_RESULTS)
    .union(Flags::CLIENT_PLUGIN_AUTH)
    .union(Flags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA);
/// The first version with utf8mb4. MariaDB and proxies report versions that are not comparable.
const SERVER_VERSION: (u16, u16, u16) = (5, 5, 3);
const MORE_DATA: u8 = 0x01;
/// The longest exchange has a plugin switch, a cache miss, a public key and the result.
const STEPS_MAX: usize = 4;
/// Fits a 4096-bit RSA key, and bounds the time that encrypting with the server's key takes.
const CHALLENGE_BYTES_MAX: usize = 1024;

pub(super) async fn login(dialer: &Dialer, address: &Address) -> Result<Packets, Error> {
    let (url, charge) = (&address.url, &mut Charge::for_control());
    let mut packets = Packets::new(dialer.connect(&url.endpoint).await?);
    let greeting = packets.read(charge).await?;
    let greeting: HandshakePacket<'_> = parse(&greeting, ())?;
    let database = Some(url.database.as_bytes()).filter(|name| !name.is_empty());
    let mut flags = CAPABILITIES & greeting.capabilities();
    flags.set(Flags::CLIENT_CONNECT_WITH_DB, database.is_some());
    if address.tls {
        if !greeting.capabilities().contains(Flags::CLIENT_SSL) {
            return Err(Error::Connection("the server does not support TLS".into()));
        }
        flags |= Flags::CLIENT_SSL;
        let request = SslRequest::new(
            flags,
            PACKET_BYTES_MAX,
            CollationId::UTF8MB4_GENERAL_CI as u8,
        );
        packets.write(&serialize(&request)).await?;
        // A new buffer: bytes that arrived before the handshake are not authenticated.
        packets.wire = Wire::new(Box::new(
            dialer
                .start_tls(&url.endpoint.host, packets.wire.transport)
                .await?,
        ));
    }
    let plugin = match greeting.auth_plugin() {
        Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
        _ => AuthPlugin::MysqlNativePassword,
    };
    let mut credentials = Credentials {
        address,
        nonce: greeting.nonce(),
    };
    let (mut procedure, first) = credentials.start(&plugin)?;
    let response = HandshakeResponse::new(
        first.data(),
        SERVER_VERSION,
        Some(url.user.as_bytes()),
        database,
        Some(plugin),
        flags,
        None,
        PACKET_BYTES_MAX,
    );
    packets.write(&serialize(&response)).await?;
    for _ in 0..STEPS_MAX {
        let packet = packets.read(charge).await?;
        let response;
        match &packet[..] {
            [OK, ..] => return Ok(packets),
            [EOF, ..] => {
                let switch: AuthSwitchRequest<'_> = parse(&packet, ())?;
                credentials.nonce = switch.plugin_data().to_vec();
                (procedure, response) = credentials.start(&switch.auth_plugin())?;
            }
            _ if packet.len() > CHALLENGE_BYTES_MAX => break,
            [MORE_DATA, challenge @ ..] | challenge => {
                response = procedure
                    .run(&credentials, challenge)
                    .map_err(Error::protocol)?
            }
        }
        if let Some(data) = response.data() {
            packets.write(data).await?;
        }
    }
    Err(Error::protocol("unexpected authentication exchange"))
}

struct Credentials<'a> {
    address: &'a Address,
    nonce: Vec<u8>,
}

impl Credentials<'_> {
    fn start(&self, plugin: &AuthPlugin<'_>) -> Result<(AuthProc, Response), Error> {
        match plugin {
            AuthPlugin::MysqlNativePassword
            | AuthPlugin::CachingSha2Password
            | AuthPlugin::Sha256Password => {}
            AuthPlugin::MysqlClearPassword if self.address.cleartext_plugin => {}
            _ => {
                let name = String::from_utf8_lossy(plugin.as_bytes());
                return Err(Error::Connection(format!(
                    "the authentication plugin {name:?} is not enabled"
                )));
            }
        }
        let mut procedure = AuthProc::init(plugin).map_err(Error::protocol)?;
        let response = procedure.run(self, &self.nonce).map_err(Error::protocol)?;
        Ok((procedure, response))
    }
}

impl Context for &Credentials<'_> {
    fn pass(&self) -> &[u8] {
        self.address.url.password.as_bytes()
    }

    fn is_ipc_transport(&self) -> bool {
        false
    }

    fn is_tls_transport(&self) -> bool {
        self.address.tls
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}
