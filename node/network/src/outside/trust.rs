//! The CAs that outgoing TLS connections trust: the host's, the cluster's, and those of one pod.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::fmt;
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

/// The certificates for TLS cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot set up TLS for requests that leave the cluster: {0}")]
pub struct TlsSetupError(pub(super) String);

/// Returns the current CA certificates of a pod. Called during a handshake that the node's CAs do not verify.
pub type PodRoots = Arc<dyn Fn() -> Arc<[CertificateDer<'static>]> + Send + Sync>;

/// The CAs that all pods of a node trust.
pub(super) struct NodeRoots {
    extra_pem: String,
    /// Loaded on first use: reading the host's certificates takes longer than the rest of a node's start.
    host: OnceLock<RootCertStore>,
    /// The host's CAs with a version of the cluster's bundle, and that version.
    merged: Mutex<Option<(String, Arc<RootCertStore>)>>,
}

impl NodeRoots {
    pub(super) fn new(extra_pem: String) -> Self {
        Self {
            extra_pem,
            host: OnceLock::new(),
            merged: Mutex::default(),
        }
    }

    /// The present CAs, which change with a rotation of the cluster's.
    pub(super) fn load(&self) -> Result<Arc<RootCertStore>, TlsSetupError> {
        let host = self.host.get_or_init(|| {
            let mut roots = RootCertStore::empty();
            // A host without certificates can still reach the cluster's own endpoints.
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        });
        let bundle = euston_tls::Trust::latest(&self.extra_pem);
        let mut merged = self.merged.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, roots)) = merged.as_ref().filter(|(known, _)| *known == bundle) {
            return Ok(roots.clone());
        }
        let mut roots = host.clone();
        for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
            let certificate = certificate.map_err(|error| TlsSetupError(error.to_string()))?;
            roots
                .add(certificate)
                .map_err(|error| TlsSetupError(error.to_string()))?;
        }
        Ok(merged.insert((bundle, Arc::new(roots))).1.clone())
    }
}

/// A client configuration. Building it does no I/O.
pub(super) fn client_config(node: Arc<NodeRoots>, pod: Option<PodRoots>) -> ClientConfig {
    let is_shared = pod.is_none();
    let mut config = ClientConfig::builder_with_provider(PROVIDER.clone())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default protocol versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { node, pod }))
        .with_no_client_auth();
    if !is_shared {
        // A resumed session would outlive the removal of its CA, and each pod would hold a cache.
        config.resumption = Resumption::disabled();
    }
    config
}

/// rustls's own checks, against roots that are loaded when they are needed.
struct Verifier {
    node: Arc<NodeRoots>,
    pod: Option<PodRoots>,
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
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
        let parsed = ParsedCertificate::try_from(leaf)?;
        let verify = |roots: &RootCertStore| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                PROVIDER.signature_verification_algorithms.all,
            )
        };
        let node = self
            .node
            .load()
            .map_err(|error| Error::General(error.to_string()))?;
        if let Err(error) = verify(&node) {
            let own = self
                .pod
                .as_ref()
                .map(|roots| roots())
                .filter(|own| !own.is_empty())
                .ok_or(error)?;
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(own.iter().cloned());
            match verify(&roots) {
                // `openssl req -x509` marks a self-signed server certificate as a CA. webpki rejects
                // that after checking the validity period, but the pod trusts this exact certificate.
                Err(Error::InvalidCertificate(CertificateError::Other(_)))
                    if own.iter().any(|own| own[..] == leaf[..]) => {}
                verified => verified?,
            }
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            leaf,
            signature,
            &PROVIDER.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            leaf,
            signature,
            &PROVIDER.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Why a server's certificate was rejected, if that caused `error`.
pub(super) fn rejection<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a CertificateError> {
    if let Some(Error::InvalidCertificate(reason)) = error.downcast_ref() {
        return Some(reason);
    }
    match error.downcast_ref::<std::io::Error>() {
        // Its `source` skips the wrapped error.
        Some(io) => rejection(io.get_ref()?),
        None => rejection(error.source()?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

    fn authority(expires: i32) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::new(["db".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(expires, 1, 1);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    #[test]
    fn pod_roots_add_to_those_of_the_node() {
        let [cluster, own, other, expired] = [3000, 3000, 3000, 2000].map(authority);
        let issue = |ca: &CertifiedIssuer<'_, KeyPair>| {
            let params = CertificateParams::new(["db".to_owned()]).unwrap();
            params
                .signed_by(&KeyPair::generate().unwrap(), ca)
                .unwrap()
                .der()
                .clone()
        };
        let roots: Arc<[_]> = [own.der().clone(), expired.der().clone()].into();
        let verifier = Verifier {
            node: Arc::new(NodeRoots::new(cluster.pem())),
            pod: Some(Arc::new(move || roots.clone())),
        };
        for (case, leaf, name, accepted) in [
            ("the cluster's CA", issue(&cluster), "db", true),
            ("the pod's CA", issue(&own), "db", true),
            ("wrong name", issue(&own), "web", false),
            ("unknown CA", issue(&other), "db", false),
            ("self-signed", own.der().clone(), "db", true),
            ("self-signed, wrong name", own.der().clone(), "web", false),
            ("self-signed, unknown", other.der().clone(), "db", false),
            ("self-signed, expired", expired.der().clone(), "db", false),
        ] {
            let result = verifier.verify_server_cert(
                &leaf,
                &[],
                &name.try_into().unwrap(),
                &[],
                UnixTime::now(),
            );
            assert_eq!(result.is_ok(), accepted, "{case}: {result:?}");
        }
    }
}
