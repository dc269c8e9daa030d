//! Python applications, and the checks that their tests share.

mod fastapi;
mod native;
mod nightly;
mod process;

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};
use std::sync::Arc;

use test_support::Identity;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::{Deployed, Project};
use crate::outbound::server_config;

const CHUNKED: &str = "-Htransfer-encoding:chunked";
/// The SHA-256 of a million times `x`.
const DIGEST: &str = "1b977e9f84f1b26b6ed7f68b0498faee2385ea4125bd29adce4a7d9106ba3134";

/// The first line arrives before the key `continue` lets the application write the second.
fn check_stream(app: &Deployed) {
    let mut curl = Command::new("curl");
    curl.args(["-sSNm60", &format!("{}/stream", app.url)]);
    let mut curl = curl.stdout(Stdio::piped()).spawn().unwrap();
    let (mut lines, mut text) = (BufReader::new(curl.stdout.take().unwrap()), String::new());
    lines.read_line(&mut text).unwrap();
    app.check(&[("POST /kv/continue", &[], 200, "")]);
    lines.read_to_string(&mut text).unwrap();
    assert!(curl.wait().unwrap().success());
    assert_eq!(text, "first\nsecond\n");
}

/// Writes a file beside the project, and returns curl's argument for it.
fn million(project: &Project) -> String {
    let path = project.path.with_file_name("million");
    fs::write(&path, "x".repeat(1_000_000)).unwrap();
    format!("@{}", path.display())
}

/// Starts a server with a CA of its own. Returns `url=URL`, and that CA.
async fn serve_https() -> (String, String) {
    const HOST: &str = "host.euston.internal";
    const RESPONSE: &[u8] =
        b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 8\r\n\r\nover TLS";
    let identity = Identity::new(&[HOST]);
    let acceptor = TlsAcceptor::from(Arc::new(server_config(&identity)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            tokio::spawn(async move {
                let mut lines = tokio::io::BufReader::new(handshake.await?).lines();
                while lines
                    .next_line()
                    .await?
                    .is_some_and(|line| !line.is_empty())
                {}
                lines.get_mut().write_all(RESPONSE).await?;
                lines.get_mut().shutdown().await
            });
        }
    });
    (format!("url=https://{HOST}:{port}/"), identity.ca)
}
