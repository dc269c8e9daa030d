//! The same events over a WebSocket, which Java's fabric8 client and browsers ask for.
//! Follows `HandleWS` of `k8s.io/apiserver/pkg/endpoints/handlers/watch.go`.

use std::future::ready;
use std::time::Duration;

use axum::response::Response;
use euston_model::error::Result;
use euston_streams::{negotiate_events, send_events};
use futures::StreamExt;
use http::HeaderMap;

use super::SLACK;
use crate::endpoints::codec::negotiate::Encoding;
use crate::endpoints::subresources::agent::{Pipe, refused};

/// The length prefix of a protobuf event. It is removed, because messages have their own length.
const LENGTH_BYTES: usize = 4;

/// Sends the events of a watch that ends after `timeout` in messages: text for JSON, binary for protobuf.
///
/// # Errors
/// 400 for an upgrade that cannot be.
pub fn over_websocket(
    watch: Response,
    encoding: Encoding,
    timeout: Duration,
    headers: &HeaderMap,
    pipe: Pipe,
) -> Result<Response> {
    let agreed = negotiate_events(headers).map_err(refused)?;
    let (text, before) = match encoding {
        Encoding::Json => (true, 0),
        Encoding::Protobuf => (false, LENGTH_BYTES),
    };
    // Each chunk of the body is one event. The body always ends without an error, also at the
    // timeout.
    let pieces = watch.into_body().into_data_stream();
    let events = pieces.filter_map(move |piece| {
        ready(
            piece
                .ok()
                .map(|mut event| event.split_off(before.min(event.len()))),
        )
    });
    pipe.run(agreed, move |client| async move {
        let sending = send_events(client, text, events);
        // The body has its own timeout, but that does not end a send to a client that does not
        // read.
        if tokio::time::timeout(timeout + SLACK, sending)
            .await
            .is_err()
        {
            tracing::debug!("the client did not read a WebSocket watch to the end");
        }
    })
}
