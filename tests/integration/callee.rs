//! A server that the API server calls, over TLS with a certificate from its own CA.

use axum::Router;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_tls::{Authority, ClientAuth, ServeLimits, loopback_sans, serve, server_config};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The server; it stops on drop.
pub struct Callee {
    pub port: u16,
    /// The CA certificate, encoded as in configurations. The server's certificate is for loopback
    /// addresses and the Service `hooks`.
    pub ca: String,
    /// The CA itself, for issuing further certificates.
    pub authority: Authority,
    _end: DropGuard,
}

impl Callee {
    pub async fn start(router: Router) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::load_or_create(dir.path()).unwrap();
        let mut names = loopback_sans(1);
        names.push("hooks.default.svc".to_owned());
        let identity = authority.issue_server("hooks", &[], &names).unwrap();
        let tls = server_config(authority.ca_pem(), &identity, ClientAuth::Optional).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let end = CancellationToken::new();
        let limits = ServeLimits::default();
        tokio::spawn(serve(listener, tls, router, limits, end.clone()));
        Callee {
            port,
            ca: STANDARD.encode(authority.ca_pem()),
            authority,
            _end: end.drop_guard(),
        }
    }

    /// The URL of a path.
    pub fn url(&self, path: &str) -> String {
        format!("https://127.0.0.1:{}{path}", self.port)
    }
}
