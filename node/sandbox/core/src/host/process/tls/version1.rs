//! Certificates of X.509 version 1, which `openssl x509 -req` issues by default before OpenSSL 3.2. rustls does not parse them.
//!
//! They have no `subjectAltName`, so they serve as a client's identity, and for a server that is not verified.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, InconsistentKeys, PeerMisbehaved,
    SignatureScheme, crypto,
};
use x509_parser::x509::{SubjectPublicKeyInfo, X509Version};

/// `None` for a certificate of another version.
fn public_key(der: &[u8]) -> Option<SubjectPublicKeyInfo<'_>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let fields = certificate.tbs_certificate;
    (fields.version == X509Version::V1).then_some(fields.subject_pki)
}

/// A client's certificate of any version, with its key.
pub(super) fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<SingleCertAndKey, Error> {
    let Some(public) = (chain.first()).and_then(|leaf| Some(public_key(leaf)?.raw.to_vec())) else {
        return Ok(CertifiedKey::from_der(chain, key, provider)?.into());
    };
    let key = provider.key_provider.load_private_key(key)?;
    if key.public_key().is_some_and(|own| own[..] != public[..]) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key).into())
}

/// Accepts any certificate of any version, if the server has its key.
#[derive(Debug)]
pub(super) struct AnyCertificate(pub(super) WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = public_key(leaf) else {
            return crypto::verify_tls12_signature(message, leaf, signed, &self.0);
        };
        let mut schemes = self.0.mapping.iter();
        let (_, algorithms) = (schemes.find(|(scheme, _)| *scheme == signed.scheme))
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
        // In TLS 1.2, a scheme names no curve. Each algorithm rejects a key of another kind.
        let (key, signature) = (&key.subject_public_key.data, signed.signature());
        let mut algorithms = algorithms.iter();
        match algorithms.any(|one| one.verify_signature(key, message, signature).is_ok()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match public_key(leaf) {
            Some(key) => crypto::verify_tls13_signature_with_raw_key(
                message,
                &key.raw.into(),
                signed,
                &self.0,
            ),
            None => crypto::verify_tls13_signature(message, leaf, signed, &self.0),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
