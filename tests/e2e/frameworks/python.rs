//! Python's template, a Flask application.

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

use super::{Deployed, Project, succeed};
use crate::cluster::Cluster;
use crate::outbound::server_config;
use crate::templates::in_repository;

const CHUNKED: &str = "-Htransfer-encoding:chunked";
/// The SHA-256 of a million times `x`.
const DIGEST: &str = "1b977e9f84f1b26b6ed7f68b0498faee2385ea4125bd29adce4a7d9106ba3134";

#[tokio::test(flavor = "multi_thread")]
async fn the_python_template_runs_as_a_handler_and_its_top_level_gets_variables() {
    let Some(project) = Project::template("python") else {
        return;
    };
    succeed(project.command("sh").args(["-c", "\"$PYTEST\" --quiet"]));
    let routes = in_repository("tests/frameworks/python/template_routes.py");
    fs::copy(routes, project.path.join("src/routes.py")).unwrap();
    let source = project.path.join("src/app.py");
    let text = fs::read_to_string(&source).unwrap();
    fs::write(source, text + "import routes\n").unwrap();
    let settings = project.path.join("euston.toml");
    let text = fs::read_to_string(&settings).unwrap();
    fs::write(settings, text + "[sandbox]\nmode = 'handler'\n").unwrap();
    let million = million(&project);
    let (trusted, ca) = serve_https().await;
    let (untrusted, _) = serve_https().await;
    fs::write(project.path.join("ca.pem"), ca).unwrap();

    let cluster = Cluster::start(&[]);
    let flags = [
        "--env=SECRET_KEY=hidden",
        "--env=SSL_CERT_FILE=/0/ca.pem",
        "--sandbox-requests=1",
    ];
    let app = project.deploy(&cluster, &flags);
    for warning in [
        "reads SECRET_KEY",
        "generates a random value",
        "opens the database",
    ] {
        assert!(app.stderr.contains(warning), "{}", app.stderr);
    }
    app.check_template_routes();
    let upload = [CHUNKED, "--data-binary", &million];
    app.check(&[
        ("/secret", &[], 200, "hidden"),
        ("/summer", &[], 200, "2024-07-01T00:00:00+02:00"),
        ("/digest", &upload, 200, DIGEST),
        ("/call", &["-Gd", &trusted], 200, "over TLS"),
        ("/call", &["-Gd", &untrusted], 200, "tls certificate error"),
        ("POST /reset/rollback", &[], 200, ""),
        ("POST /reset/forget", &[], 200, ""),
        ("POST /visits", &[], 200, "Visit 3\n"),
        ("POST /reset/commit", &[], 200, ""),
        ("POST /visits", &[], 200, "Visit 1\n"),
    ]);
    let [first, second] = [(); 2].map(|()| app.curl("/random", &[]));
    assert_ne!(first.lines().last(), second.lines().last());
    check_stream(&app);
}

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
