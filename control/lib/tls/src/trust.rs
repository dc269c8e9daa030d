//! The first contact with a cluster: fetches its CA from a server that cannot be verified yet.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::config::provider;
use crate::error::chain;
use crate::{Certificate, Fingerprint};

/// The time limit for the whole exchange, which is one small response from a nearby machine.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// A certificate has about 1 KiB. The limit keeps an unverified server from exhausting memory.
const CA_BYTES_MAX: usize = 64 * 1024;

/// Why a server's CA is not known.
#[derive(Debug, thiserror::Error)]
pub enum FetchCaError {
    /// The server did not provide it; a retry may succeed.
    #[error("cannot get the CA certificate of {server}: {why}")]
    NoAnswer {
        /// The server that was asked.
        server: String,
        /// What went wrong.
        why: String,
    },
    /// It is not the cluster that was meant.
    #[error(
        "the CA certificate of {server} has the fingerprint {found} and the one to trust is {expected}: this is a \
         server of another cluster, or the connection is intercepted; nothing was sent to it"
    )]
    WrongCa {
        /// The server that was asked.
        server: String,
        /// The fingerprint of the server's CA.
        found: Fingerprint,
        /// The expected fingerprint.
        expected: Fingerprint,
    },
}

/// Asks `server` (`HOST:PORT`) for the CA certificate at `path`, and returns its PEM if it has the
/// expected fingerprint.
///
/// The connection is **not** verified, because no CA is known yet. So nothing secret is sent over
/// it, and only a certificate with that SHA-256 is accepted. Later requests use a new connection
/// that is verified against this CA.
///
/// # Errors
/// When there is no response within 5 s, or it is not the expected certificate.
pub async fn fetch_ca(
    server: &str,
    path: &str,
    expected: Fingerprint,
) -> Result<String, FetchCaError> {
    let server = server.to_owned();
    let failed = |why: String| FetchCaError::NoAnswer {
        server: server.clone(),
        why,
    };
    let pem = tokio::time::timeout(FETCH_TIMEOUT, fetch(&server, path))
        .await
        .map_err(|_| failed(format!("it did not arrive within {FETCH_TIMEOUT:?}")))?
        .map_err(|e| failed(chain(e.as_ref())))?;
    let found = Fingerprint::of_ca(&pem).map_err(|e| failed(e.to_string()))?;
    if found != expected {
        return Err(FetchCaError::WrongCa {
            server,
            found,
            expected,
        });
    }
    Ok(pem)
}

/// Asks `server` for its CA certificate at `ca_path`, and returns its PEM if the history at `history_path` proves
/// that it [succeeds](Certificate::succeeds) the CA with the fingerprint `former`. The connections are not verified,
/// as in [`fetch_ca`].
pub async fn fetch_successor_ca(
    server: &str,
    (ca_path, history_path): (&str, &str),
    former: Fingerprint,
) -> Option<String> {
    let get = async |path: &str| {
        let fetched = tokio::time::timeout(FETCH_TIMEOUT, fetch(server, path)).await;
        fetched.ok()?.ok()
    };
    // In this order: a history is never older than the CA that was read before it.
    let pem = get(ca_path).await?;
    let history = Certificate::parse_all(&get(history_path).await?).ok()?;
    let former = history.iter().find(|ca| ca.fingerprint() == former)?;
    match &Certificate::parse_all(&pem).ok()?[..] {
        [ca] if ca.succeeds(former, &history) => Some(pem),
        _ => None,
    }
}

async fn fetch(
    server: &str,
    path: &str,
) -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
    let stream = TcpStream::connect(server).await?;
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(InsecureSkipVerify(provider())))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // The name is not verified, so any will do.
    let name = ServerName::try_from("euston-ca")?;
    let stream = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(path)
        .header(header::HOST, server)
        .body(Empty::<Bytes>::new())?;
    let exchange = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), CA_BYTES_MAX)
            .collect()
            .await?
            .to_bytes();
        if !status.is_success() {
            return Err(format!("it responded with {status} to GET {path}").into());
        }
        Ok(String::from_utf8(body.to_vec())?)
    };
    // The connection does its work in this task, so that it ends with the exchange.
    tokio::pin!(exchange, connection);
    tokio::select! {
        done = &mut exchange => done,
        ended = &mut connection => {
            ended?;
            exchange.await
        }
    }
}

/// Accepts every certificate. Used by [`fetch`] (see [`fetch_ca`]), and for servers whose
/// verification an administrator has turned off.
#[derive(Debug)]
pub(crate) struct InsecureSkipVerify(pub(crate) Arc<CryptoProvider>);

impl ServerCertVerifier for InsecureSkipVerify {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            cert,
            dss,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            cert,
            dss,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
