//! `euston:process/tls`: a rustls client whose bytes the guest transports.

mod version1;

use crate::host::HasGuest;
use crate::limits::{OutOfMemory, Reservation};
use crate::state::Guest;
use euston::process::tls::{
    self, Failure, FailureKind, Negotiated, Progress, Settings, Verification,
};
use euston_trust::{Checks, Rejection};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ClientConnection, ProtocolVersion,
    RootCertStore,
};
use std::fmt::Display;
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wasmtime::component::{Linker, Resource};

wasmtime::component::bindgen!({
    path: ["../wit/poll.wit", "../wit/process.wit"],
    inline: "package euston:host; world client { import euston:process/tls@0.1.0; }",
    world: "euston:host/client",
    imports: { default: trappable },
    with: { "euston:process/tls.context": Context, "euston:process/tls.session": Session },
});

/// The buffers and certificates of one session.
const SESSION_BYTES: u64 = 64 << 10;
/// A configuration without its certificates.
const CONTEXT_BYTES: usize = 4 << 10;
/// Bounds the time of a call, which cannot be interrupted. Mozilla's CAs take 230 KiB.
const PEM_BYTES_MAX: usize = 4 << 20;
const PROTOCOLS_MAX: usize = 32;
const KEYS: &str =
    "an RSA key of at least 2048 bits, or a P-256, P-384 or Ed25519 key; P-521 is not supported";

type Outcome<T> = wasmtime::Result<Result<T, Failure>>;

pub struct Context {
    config: Arc<ClientConfig>,
    needs_name: bool,
    memory: Arc<Reservation>,
}

pub struct Session {
    connection: ClientConnection,
    is_closed: bool,
    _memory: (Reservation, Arc<Reservation>),
}

#[inline]
pub(crate) fn link(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    tls::add_to_linker::<_, HasGuest>(linker, |guest| guest)
}

fn failure(kind: FailureKind, message: impl Display) -> Failure {
    let message = message.to_string();
    Failure { kind, message }
}

fn invalid(message: impl Display) -> Failure {
    failure(FailureKind::InvalidSettings, message)
}

fn no_memory(error: OutOfMemory) -> Failure {
    failure(FailureKind::OutOfMemory, error)
}

fn violation(error: impl Display) -> Failure {
    failure(FailureKind::Protocol, error)
}

fn classify(error: rustls::Error) -> Failure {
    use CertificateError as Reason;
    let Some(rejection) = Rejection::find(&error) else {
        return match error {
            // The alert has no details.
            rustls::Error::AlertReceived(AlertDescription::HandshakeFailure) => failure(
                FailureKind::Alert,
                format_args!(
                    "{error}; unless the server requires a client certificate, check that it offers TLS 1.3 or ECDHE with AES-GCM or ChaCha20, and that its certificate has {KEYS}"
                ),
            ),
            rustls::Error::AlertReceived(_) => failure(FailureKind::Alert, error),
            rustls::Error::InvalidCertificate(_) => failure(FailureKind::BadCertificate, error),
            _ => violation(error),
        };
    };
    let kind = match rejection.reason() {
        Reason::UnknownIssuer => FailureKind::UnknownIssuer,
        Reason::Expired | Reason::ExpiredContext { .. } => FailureKind::Expired,
        Reason::NotValidYet | Reason::NotValidYetContext { .. } => FailureKind::NotYetValid,
        Reason::NotValidForName | Reason::NotValidForNameContext { .. } => FailureKind::WrongName,
        _ => FailureKind::BadCertificate,
    };
    failure(kind, rejection.why())
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let all: Result<_, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.map_err(|error| invalid(format_args!("invalid certificate: {error}")))
}

fn configure(settings: Settings) -> Result<ClientConfig, Failure> {
    let Settings {
        roots,
        identity,
        alpn,
        ..
    } = settings;
    if roots.len() + identity.len() > PEM_BYTES_MAX {
        return Err(invalid("the certificates exceed 4 MiB"));
    }
    if alpn.len() > PROTOCOLS_MAX || alpn.iter().any(|name| !(1..256).contains(&name.len())) {
        return Err(invalid("ALPN takes at most 32 protocols of 1 to 255 bytes"));
    }
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates(&roots)?);
    if store.is_empty() && !roots.trim().is_empty() {
        return Err(invalid("the CAs contain no valid certificate in PEM"));
    }
    let checks = match settings.verify {
        Verification::Nothing => Checks::Nothing,
        Verification::Chain => Checks::Chain,
        Verification::ChainAndName => Checks::ChainAndName,
    };
    let versions = [
        settings.allows_tls13.then_some(&TLS13),
        settings.allows_tls12.then_some(&TLS12),
    ];
    let versions = Vec::from_iter(versions.into_iter().flatten());
    let builder = euston_trust::client_with(store, checks, &versions).map_err(invalid)?;
    let provider = Arc::clone(builder.crypto_provider());
    let mut config = if identity.is_empty() {
        builder.with_no_client_auth()
    } else {
        let key = PrivateKeyDer::from_pem_slice(identity.as_bytes());
        let key = key.map_err(|_| invalid("the client's certificate has no unencrypted key"))?;
        let identity = version1::identity(certificates(&identity)?, key, &provider);
        let identity = identity.map_err(|error| match error {
            rustls::Error::General(why) => invalid(format_args!(
                "{why}; reissue the client's certificate with {KEYS}"
            )),
            error => invalid(error),
        })?;
        builder.with_client_cert_resolver(Arc::new(identity))
    };
    if checks == Checks::Nothing {
        let any = version1::AnyCertificate(provider.signature_verification_algorithms);
        config.dangerous().set_certificate_verifier(Arc::new(any));
    }
    config.alpn_protocols = alpn.into_iter().map(String::into_bytes).collect();
    // No limit would count the tickets.
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

impl Context {
    fn connect(&self, name: String, memory: Reservation) -> Result<Session, Failure> {
        let name = match name.is_empty() && !self.needs_name {
            // An address is not sent to the server.
            true => ServerName::from(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            false => ServerName::try_from(name).map_err(invalid)?,
        };
        let mut connection = ClientConnection::new(self.config.clone(), name).map_err(classify)?;
        // Each call empties the buffers.
        connection.set_buffer_limit(None);
        Ok(Session {
            connection,
            is_closed: false,
            _memory: (memory, self.memory.clone()),
        })
    }
}

impl Session {
    fn receive(&mut self, mut input: &[u8]) -> Result<Progress, Failure> {
        let mut plaintext = Vec::new();
        // Also without input, so that a failed session keeps failing.
        loop {
            let state = self.connection.process_new_packets().map_err(classify)?;
            self.is_closed |= state.peer_has_closed();
            let start = plaintext.len();
            plaintext.resize(start + state.plaintext_bytes_to_read(), 0);
            let read = self.connection.reader().read_exact(&mut plaintext[start..]);
            read.map_err(violation)?;
            if input.is_empty() || self.connection.read_tls(&mut input).map_err(violation)? == 0 {
                break;
            }
        }
        Ok(Progress {
            plaintext,
            ciphertext: self.output(),
            is_handshaking: self.connection.is_handshaking(),
            is_closed: self.is_closed,
        })
    }

    fn send(&mut self, plaintext: &[u8]) -> Result<Vec<u8>, Failure> {
        self.connection.process_new_packets().map_err(classify)?;
        if self.connection.is_handshaking() {
            return Err(violation("the handshake is not complete"));
        }
        (self.connection.writer().write_all(plaintext)).map_err(violation)?;
        Ok(self.output())
    }

    fn output(&mut self) -> Vec<u8> {
        let mut output = Vec::new();
        while self
            .connection
            .write_tls(&mut output)
            .is_ok_and(|count| count > 0)
        {}
        output
    }

    fn describe(&self) -> Option<Negotiated> {
        let connection = Some(&self.connection).filter(|one| !one.is_handshaking())?;
        let cipher = connection.negotiated_cipher_suite()?.suite().as_str()?;
        let chain = connection.peer_certificates()?.iter();
        Some(Negotiated {
            version: match connection.protocol_version()? {
                ProtocolVersion::TLSv1_2 => "TLSv1.2".to_owned(),
                _ => "TLSv1.3".to_owned(),
            },
            cipher: cipher.replace("TLS13_", "TLS_"),
            alpn: (connection.alpn_protocol()).map(|name| String::from_utf8_lossy(name).into()),
            certificates: chain.map(|der| der.to_vec()).collect(),
        })
    }
}

fn insert<T: Send + 'static>(guest: &mut Guest, made: Result<T, Failure>) -> Outcome<Resource<T>> {
    Ok(match made {
        Ok(value) => Ok(guest.table.push(value)?),
        Err(failure) => Err(failure),
    })
}

impl tls::Host for Guest {}

impl tls::HostContext for Guest {
    fn create(&mut self, settings: Settings) -> Outcome<Resource<Context>> {
        let bytes = CONTEXT_BYTES + settings.roots.len() + settings.identity.len();
        let create = || {
            Ok(Context {
                memory: Arc::new(self.limits.reserve(bytes as u64).map_err(no_memory)?),
                needs_name: settings.verify == Verification::ChainAndName,
                config: Arc::new(configure(settings)?),
            })
        };
        let context = create();
        insert(self, context)
    }

    fn connect(&mut self, context: Resource<Context>, name: String) -> Outcome<Resource<Session>> {
        let context = self.table.get(&context)?;
        let memory = self.limits.reserve(SESSION_BYTES).map_err(no_memory);
        let session = memory.and_then(|memory| context.connect(name, memory));
        insert(self, session)
    }

    fn drop(&mut self, context: Resource<Context>) -> wasmtime::Result<()> {
        Ok(self.table.delete(context).map(drop)?)
    }
}

impl tls::HostSession for Guest {
    fn receive(&mut self, session: Resource<Session>, input: Vec<u8>) -> Outcome<Progress> {
        Ok(self.table.get_mut(&session)?.receive(&input))
    }

    fn send(&mut self, session: Resource<Session>, plaintext: Vec<u8>) -> Outcome<Vec<u8>> {
        Ok(self.table.get_mut(&session)?.send(&plaintext))
    }

    fn close(&mut self, session: Resource<Session>) -> wasmtime::Result<Vec<u8>> {
        let session = self.table.get_mut(&session)?;
        session.connection.send_close_notify();
        Ok(session.output())
    }

    fn describe(&mut self, session: Resource<Session>) -> wasmtime::Result<Option<Negotiated>> {
        Ok(self.table.get(&session)?.describe())
    }

    fn drop(&mut self, session: Resource<Session>) -> wasmtime::Result<()> {
        Ok(self.table.delete(session).map(drop)?)
    }
}

#[cfg(test)]
mod tests;
