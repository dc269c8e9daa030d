//! Servers and clients of HTTP, WebSocket, TLS and gRPC.

use std::env::var;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::WebSocketUpgrade;
use axum::routing::{get, post};
use futures_util::{SinkExt, StreamExt};
use service::Outcome;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tonic::transport::{Endpoint, Server, server::TcpIncoming};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

pub async fn listen() -> Outcome<(TcpListener, String)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = format!("localhost:{}", listener.local_addr()?.port());
    Ok((listener, address))
}

async fn serve() -> Outcome<String> {
    let echo = async |upgrade: WebSocketUpgrade| {
        upgrade.on_upgrade(async |mut socket| {
            while let Some(Ok(message)) = socket.recv().await {
                let _ = socket.send(message).await;
            }
        })
    };
    let routes = axum::Router::new()
        .route("/", get("hello"))
        .route("/never", get(std::future::pending::<()>))
        .route("/repeat", post(async |body: String| body.repeat(10)))
        .route("/ws", get(echo));
    let (listener, address) = listen().await?;
    tokio::spawn(axum::serve(listener, routes).into_future());
    Ok(address)
}

pub async fn http() -> Outcome {
    let (address, client) = (serve().await?, reqwest::Client::new());
    let repeat = client
        .post(format!("http://{address}/repeat"))
        .body("x".repeat(1_000_000));
    let unread = repeat.send().await?;
    println!(
        "{}",
        client
            .get(format!("http://{address}/other"))
            .send()
            .await?
            .status()
    );
    println!("{}", unread.bytes().await?.len());
    let never = client
        .get(format!("http://{address}/never"))
        .timeout(Duration::from_millis(50));
    println!(
        "{:?}",
        never.send().await.err().map(|error| error.is_timeout())
    );
    let (mut socket, _) = tokio_tungstenite::connect_async(format!("ws://{address}/ws")).await?;
    socket.send("ping".into()).await?;
    println!("{:?}", socket.next().await);
    socket.close(None).await?;
    println!("{:?}", socket.next().await);
    Ok(())
}

/// Serves with `CERTIFICATE` and `KEY`, which only the system's CAs can verify.
pub async fn https() -> Outcome {
    let chain = vec![CertificateDer::from_pem_slice(
        var("CERTIFICATE")?.as_bytes(),
    )?];
    let key = PrivateKeyDer::from_pem_slice(var("KEY")?.as_bytes())?;
    let config = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let (backend, (listener, address)) = (serve().await?, listen().await?);
    tokio::spawn(async move {
        let mut client = acceptor.accept(listener.accept().await?.0).await?;
        tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(backend).await?).await
    });
    match reqwest::get(format!("https://{address}/")).await {
        Ok(response) => println!("{}", response.text().await?),
        Err(error) => println!("{:?}", error.without_url()),
    }
    Ok(())
}

pub async fn grpc() -> Outcome {
    let (listener, address) = listen().await?;
    let incoming = TcpIncoming::from(listener).with_keepalive(Some(Duration::from_secs(60)));
    tokio::spawn(Server::builder().serve_with_incoming(service::health()?, incoming));
    let channel = Endpoint::from_shared(format!("http://{address}"))?
        .connect()
        .await?;
    let (mut client, request) = (HealthClient::new(channel), HealthCheckRequest::default);
    println!(
        "{:?}",
        client
            .watch(request())
            .await
            .err()
            .map(|status| status.code())
    );
    println!("{:?}", client.check(request()).await?.into_inner());
    Ok(())
}
