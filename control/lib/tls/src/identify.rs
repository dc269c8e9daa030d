//! Finding out which machine of the cluster listens at an address.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::{PeerIdentity, client_config};

/// For TCP and TLS over the slowest supported link.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The subject of the certificate that is served at `address`. `None` unless a handshake within 2 s shows one that a CA
/// of `ca_pem` has issued for that IP address.
pub async fn identify(address: SocketAddr, ca_pem: &str) -> Option<PeerIdentity> {
    let handshake = async {
        // With TLS 1.3 the client's handshake ends before the server can reject its missing certificate.
        let connector = TlsConnector::from(Arc::new(client_config(ca_pem, None).ok()?));
        let tcp = TcpStream::connect(address).await.ok()?;
        let tls = connector.connect(address.ip().into(), tcp).await.ok()?;
        PeerIdentity::from_certificate(tls.get_ref().1.peer_certificates()?.first()?)
    };
    tokio::time::timeout(TIMEOUT, handshake).await.ok()?
}
