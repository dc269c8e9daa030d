//! A WebSocket that returns each message.

use crate::{Reply, Request};
use futures_util::{SinkExt, StreamExt};
use http_body_util::combinators::BoxBody;
use hyper_util::rt::TokioIo;
use std::error::Error;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;
use tokio_tungstenite::tungstenite::protocol::Role;
use wasip3::wit_bindgen::spawn_local;

pub fn accept(request: Request) -> Reply {
    let response = create_response_with_body(&request, BoxBody::default)?;
    spawn_local(async {
        if let Err(error) = echo(request).await {
            eprintln!("WebSocket: {error}");
        }
    });
    Ok(response)
}

async fn echo(request: Request) -> Result<(), Box<dyn Error>> {
    let io = TokioIo::new(hyper::upgrade::on(request).await?);
    let mut socket = WebSocketStream::from_raw_socket(io, Role::Server, None).await;
    while let Some(message) = socket.next().await.transpose()? {
        // The library responds to pings and close frames itself.
        if message.is_text() || message.is_binary() {
            socket.send(message).await?;
        }
    }
    Ok(())
}
