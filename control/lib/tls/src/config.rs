//! rustls configurations for both ends: ring, TLS 1.2 and 1.3, HTTP/2 offered first.

use std::sync::Arc;

use rustls::client::{Resumption, WantsClientCert};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};

use crate::identity::certificates;
use crate::resolvers::{ClientVerifier, CurrentKey};
use crate::trust::InsecureSkipVerify;
use crate::{Identity, Renewable, TlsError, Trust};

/// Whether a server insists on a client certificate. A certificate that is shown and does not
/// verify ends the handshake in both cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// A client may stay anonymous (it may bring a bearer token instead).
    Optional,
    /// No certificate, no connection.
    Required,
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

pub(crate) fn roots(ca_pem: &str) -> Result<RootCertStore, TlsError> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(ca_pem, "the CA certificate")? {
        store
            .add(certificate)
            .map_err(|e| TlsError::unusable("the CA certificate", e))?;
    }
    Ok(store)
}

pub(crate) fn client_verifier(
    ca_pem: &str,
    auth: ClientAuth,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(roots(ca_pem)?.into(), provider());
    match auth {
        ClientAuth::Optional => builder.allow_unauthenticated(),
        ClientAuth::Required => builder,
    }
    .build()
    .map_err(|e| TlsError::unusable("the CA certificate", e))
}

/// The replaceable bundle that `ca_pem` is a version of, if `identity` is renewable and has one.
fn replaceable(ca_pem: &str, identity: Option<&Identity>) -> Option<Trust> {
    let trust = Renewable::find(identity?)?.trust().clone();
    trust.was(ca_pem).then_some(trust)
}

/// The server's side: clients are checked against `ca_pem`; ALPN offers h2, then http/1.1. With a [`Renewable`]
/// identity, each handshake uses the present certificate and bundle.
///
/// # Errors
/// When a PEM text is not usable, or key and certificate do not belong together.
pub fn server_config(
    ca_pem: &str,
    identity: &Identity,
    auth: ClientAuth,
) -> Result<Arc<ServerConfig>, TlsError> {
    let failed = |source| TlsError::Config {
        what: "the server",
        source,
    };
    let verifier = match replaceable(ca_pem, Some(identity)) {
        Some(trust) => Arc::new(ClientVerifier(trust, auth)),
        None => client_verifier(ca_pem, auth)?,
    };
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(failed)?
        .with_client_cert_verifier(verifier);
    let mut config = match Renewable::find(identity) {
        Some(renewable) => {
            let mut config = builder.with_cert_resolver(Arc::new(CurrentKey(renewable)));
            // A resumed session skips verification, and would outlive its certificate and its CA.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            config
        }
        None => builder
            .with_single_cert(identity.chain()?, identity.key()?)
            .map_err(failed)?,
    };
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// The client's side: the server must chain to `ca_pem`; `identity` is shown where it asks.
/// ALPN is left empty, for the connector on top sets it. With a [`Renewable`] identity, each handshake uses the
/// present certificate and bundle.
///
/// # Errors
/// When a PEM text is not usable, or key and certificate do not belong together.
pub fn client_config(ca_pem: &str, identity: Option<&Identity>) -> Result<ClientConfig, TlsError> {
    let builder = match replaceable(ca_pem, identity) {
        Some(trust) => verifying(trust)?,
        None => verifying(roots(ca_pem)?)?,
    };
    shown(builder, identity)
}

/// The same without verifying the server's certificate. A man in the middle can read and change
/// everything.
pub(crate) fn trusting_config(identity: Option<&Identity>) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|source| TlsError::Config {
            what: "the client",
            source,
        })?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(InsecureSkipVerify(provider())));
    shown(builder, identity)
}

fn shown(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    identity: Option<&Identity>,
) -> Result<ClientConfig, TlsError> {
    if let Some(renewable) = identity.and_then(Renewable::find) {
        let mut config = builder.with_client_cert_resolver(Arc::new(CurrentKey(renewable)));
        // A resumed session would keep the previous certificate.
        config.resumption = Resumption::disabled();
        return Ok(config);
    }
    match identity {
        Some(id) => builder
            .with_client_auth_cert(id.chain()?, id.key()?)
            .map_err(|source| TlsError::Config {
                what: "the client",
                source,
            }),
        None => Ok(builder.with_no_client_auth()),
    }
}

/// The client configuration for servers outside the cluster. It trusts the system's CAs and `roots`.
///
/// # Errors
/// When rustls refuses the configuration.
pub fn public_config(mut roots: RootCertStore) -> Result<ClientConfig, TlsError> {
    // On a machine without certificates no server is trusted, which each connection then says.
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Ok(verifying(roots)?.with_no_client_auth())
}

fn verifying(
    roots: impl euston_trust::Roots,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    euston_trust::client(roots).map_err(|source| TlsError::Config {
        what: "the client",
        source,
    })
}
