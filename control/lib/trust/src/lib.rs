//! The verifier of server certificates that all TLS clients use.
//!
//! A certificate is accepted if it chains to a trusted one, or is itself trusted, as in Go and curl. rustls alone rejects the
//! second case when the certificate is marked as a CA, which `openssl req -x509` does by default. The name, the validity period
//! and the extended key usage are checked in both cases. A [`Rejection`] names the remedy.

mod rejection;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

pub use rejection::Rejection;

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// The certificates that a client trusts. They are requested for each handshake, so they can change.
pub trait Roots: Send + Sync + 'static {
    /// Verifies a server's certificate by calling `verify` with one or more sets of trusted certificates.
    ///
    /// # Errors
    /// The error of `verify`, or why the certificates cannot be loaded.
    fn with(&self, verify: &dyn Fn(&RootCertStore) -> Result<(), Error>) -> Result<(), Error>;
}

impl Roots for RootCertStore {
    fn with(&self, verify: &dyn Fn(&RootCertStore) -> Result<(), Error>) -> Result<(), Error> {
        verify(self)
    }
}

/// Starts the configuration of a client that trusts `roots`, with ring, TLS 1.2 and TLS 1.3.
///
/// # Errors
/// When rustls refuses the protocol versions.
pub fn client(roots: impl Roots) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    client_with(roots, Checks::ChainAndName, rustls::DEFAULT_VERSIONS)
}

/// What a client verifies of a server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Checks {
    /// Any certificate is accepted.
    Nothing,
    /// A trusted certificate for any name is accepted.
    Chain,
    /// Full verification.
    ChainAndName,
}

/// As [`client`], for a guest that chooses the checks and the protocol versions.
///
/// # Errors
/// When there is no version.
pub fn client_with(
    roots: impl Roots,
    checks: Checks,
    versions: &[&'static rustls::SupportedProtocolVersion],
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    Ok(ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_protocol_versions(versions)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier(Box::new(roots), checks))))
}

/// Verifies the chain that a server presents.
///
/// # Errors
/// When it is not trusted, not valid at `now`, or not for `name`. A certificate error contains a [`Rejection`].
pub fn verify(
    roots: &dyn Roots,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    verify_with(Checks::ChainAndName, roots, leaf, intermediates, name, now)
}

fn verify_with(
    checks: Checks,
    roots: &dyn Roots,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), Error> {
    if checks == Checks::Nothing {
        return Ok(());
    }
    let check = || {
        let parsed = ParsedCertificate::try_from(leaf)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        roots.with(&|roots| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )
            .or_else(|error| match is_trusted_itself(roots, leaf) {
                true => Ok(check_without_issuer(leaf, now)?),
                false => Err(error),
            })
        })?;
        match checks {
            Checks::Chain => Ok(()),
            _ => rustls::client::verify_server_name(&parsed, name),
        }
    };
    check().map_err(|error| rejection::explain(error, leaf, name))
}

/// Whether `leaf` has the subject and the key of a trusted certificate. Its signature does not matter: the handshake proves that
/// the server has that key, with which it could issue any certificate. That is not so under name constraints.
fn is_trusted_itself(roots: &RootCertStore, leaf: &CertificateDer<'_>) -> bool {
    let mut own = RootCertStore::empty();
    own.add_parsable_certificates([leaf.clone()]);
    let unconstrained = own.roots.pop().filter(|own| own.name_constraints.is_none());
    unconstrained.is_some_and(|own| roots.roots.contains(&own))
}

fn check_without_issuer(leaf: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let validity = certificate.validity();
    let [not_before, not_after] = [validity.not_before, validity.not_after].map(|time| {
        let seconds = time.timestamp().try_into().unwrap_or(0);
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    });
    let time = now;
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    match certificate.extended_key_usage() {
        Ok(Some(usage)) if !usage.value.server_auth && !usage.value.any => {
            Err(CertificateError::InvalidPurpose)
        }
        Ok(_) => Ok(()),
        Err(_) => Err(CertificateError::BadEncoding),
    }
}

struct Verifier(Box<dyn Roots>, Checks);

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_with(self.1, &*self.0, leaf, intermediates, name, now)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        verify_tls12_signature(message, leaf, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        verify_tls13_signature(message, leaf, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let algorithms = &PROVIDER.signature_verification_algorithms;
        algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
