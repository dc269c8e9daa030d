//! rustls as the TLS provider of `tokio-postgres`.

use super::meter::{Framing, Metered};
use crate::Error;
use crate::network::Dialer;
use futures::future::BoxFuture;
use ring::digest::{Digest, SHA256, SHA384, SHA512, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use x509_parser::oid_registry as oid;

const PEM_BYTES_MAX: usize = 1 << 20;

/// CA certificates for one connection.
#[derive(Clone)]
pub struct Roots {
    pub(crate) tls: Arc<ClientConfig>,
    /// Part of the pool key: a session is reused only with the CAs that verified it.
    pub(crate) digest: Digest,
}

impl Roots {
    /// Parses one or more certificates.
    ///
    /// # Errors
    /// [`Error::Parameter`] if there is none or one is malformed.
    pub fn from_pem(pem: &str) -> Result<Self, Error> {
        let parse = || -> Result<_, Box<dyn std::error::Error>> {
            if pem.len() > PEM_BYTES_MAX {
                return Err("larger than 1 MiB".into());
            }
            let mut roots = RootCertStore::empty();
            for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                roots.add(certificate?)?;
            }
            if roots.is_empty() {
                return Err("no PEM certificate found".into());
            }
            Ok(euston_trust::client(roots)?.with_no_client_auth())
        };
        let tls = parse().map_err(|error| Error::Parameter(format!("invalid CA root: {error}")))?;
        Ok(Self {
            tls: Arc::new(tls),
            digest: digest(&SHA256, pem.as_bytes()),
        })
    }
}

#[derive(Clone)]
pub(super) struct Connector {
    pub(super) dialer: Dialer,
    pub(super) name: String,
}

impl TlsConnect<Metered> for Connector {
    type Stream = Metered;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Metered, Error>>;

    fn connect(mut self, plain: Metered) -> Self::Future {
        // `sslnegotiation=direct` requires it.
        Arc::make_mut(&mut self.dialer.tls).alpn_protocols = vec![b"postgresql".to_vec()];
        Box::pin(async move {
            let stream = self.dialer.start_tls(&self.name, plain.transport).await?;
            let chain = stream.get_ref().1.peer_certificates();
            let certificate_hash = chain.and_then(|chain| end_point_hash(chain.first()?));
            Ok(Metered {
                transport: Box::new(stream),
                meter: plain.meter,
                framing: Framing::default(),
                certificate_hash,
            })
        })
    }
}

impl TlsStream for Metered {
    fn channel_binding(&self) -> ChannelBinding {
        let hash = self.certificate_hash.clone();
        hash.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// `tls-server-end-point` of RFC 5929: the certificate, hashed as for its own signature.
fn end_point_hash(der: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let hashes = [
        (
            [oid::OID_PKCS1_SHA256WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA256],
            &SHA256,
        ),
        (
            [oid::OID_PKCS1_SHA384WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA384],
            &SHA384,
        ),
        (
            [oid::OID_PKCS1_SHA512WITHRSA, oid::OID_SIG_ECDSA_WITH_SHA512],
            &SHA512,
        ),
    ];
    let signature = &certificate.signature_algorithm.algorithm;
    let (_, hash) = hashes
        .iter()
        .find(|(signatures, _)| signatures.contains(signature))?;
    Some(digest(hash, der).as_ref().to_vec())
}
