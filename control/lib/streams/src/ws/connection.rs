//! The server side of a WebSocket with channels. One task owns the connection and hands streams to
//! the session.

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt, future, stream};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error as WsError, Message, Utf8Bytes, error::CapacityError};
use tokio_util::sync::CancellationToken;

use super::channel::{self, BadMessage, ClientMessage, Form};
use crate::alive::{Activity, IDLE_MAX, LINGER, PING_EVERY};
use crate::mux::{self, Inbox, InboxSender, Out, Outbox};

/// The message size limit and read buffer for clients that only receive. It is small because there
/// may be thousands of them.
const ASIDE_BYTES_MAX: usize = 1 << 10;

/// How the channels are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Dialect {
    pub(crate) form: Form,
    /// Whether close messages for channels are supported (v5).
    pub(crate) closes: bool,
}

/// Why a connection ended abnormally.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("{0}")]
    Ws(#[from] WsError),
    #[error("{0}")]
    Message(#[from] BadMessage),
    #[error("idle for {} h", IDLE_MAX.as_secs() / 3600)]
    Idle,
}

/// Serves a connection with `count` channels on its own task, and cancels `gone` when it ends. As
/// in Kubernetes, data for other channels is ignored.
pub(crate) fn serve(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    dialect: Dialect,
    count: u8,
    gone: CancellationToken,
) -> Vec<(Inbox, Outbox)> {
    let (out, mut queue) = mux::out_queue();
    let (mut fillers, mut streams) = (Vec::new(), Vec::new());
    for id in 0..count {
        let (filler, inbox, outbox) = mux::stream(u32::from(id), &out, None);
        fillers.push(Some(filler));
        streams.push((inbox, outbox));
    }
    tokio::spawn(async move {
        let gone = gone.drop_guard();
        let messages = stream::poll_fn(move |cx| queue.poll_recv(cx))
            .filter_map(move |out| future::ready(message(dialect, out)));
        if let Err(end) = run(io, super::config(), dialect, fillers, messages, gone).await {
            tracing::debug!(error = %end, "a WebSocket ended early");
        }
    });
    streams
}

/// Sends each event as one message on an upgraded connection
/// ([`negotiate_events`](crate::negotiate_events)), until the events end or the client is gone. The
/// next event is polled only after the previous one was written. Client messages are ignored.
pub async fn send_events(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    text: bool,
    events: impl Stream<Item = Bytes> + Send,
) {
    let dialect = Dialect {
        form: Form::Plain,
        closes: false,
    };
    let config = super::config()
        .read_buffer_size(ASIDE_BYTES_MAX)
        .max_message_size(Some(ASIDE_BYTES_MAX))
        .max_frame_size(Some(ASIDE_BYTES_MAX));
    let messages = events.flat_map(move |event| stream::iter(frames(event, text)));
    if let Err(end) = run(io, config, dialect, Vec::new(), messages, ()).await {
        tracing::debug!(error = %end, "a WebSocket with events ended early");
    }
}

/// Splits a message into frames; an empty one has none. Each frame is copied when it is sent, so a
/// large shared event is not copied whole for every slow client.
fn frames(mut event: Bytes, text: bool) -> impl Iterator<Item = Message> {
    let mut next = if text { Data::Text } else { Data::Binary };
    std::iter::from_fn(move || {
        if event.is_empty() {
            return None;
        }
        let part = event.split_to(event.len().min(super::BUFFER_BYTES));
        let kind = OpCode::Data(std::mem::replace(&mut next, Data::Continue));
        Some(Message::Frame(Frame::message(part, kind, event.is_empty())))
    })
}

/// The message for a queue item, if it is data. The server cannot signal the end of a single
/// channel.
fn message(dialect: Dialect, out: Out) -> Option<Message> {
    let Out::Data(id, bytes) = out else {
        return None;
    };
    // Channel numbers fit in a byte.
    let channel = u8::try_from(id).unwrap_or_default();
    let message = channel::encode(dialect.form, channel, &bytes);
    if dialect.form.is_text() {
        return Utf8Bytes::try_from(message).ok().map(Message::Text);
    }
    Some(Message::Binary(message))
}

/// Runs a connection to its end. `session` is dropped once only the final drain remains.
async fn run(
    io: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    config: WebSocketConfig,
    dialect: Dialect,
    fillers: Vec<Option<InboxSender>>,
    messages: impl Stream<Item = Message> + Send,
    session: impl Send,
) -> Result<(), End> {
    let (mut sink, mut stream) = super::over(io, config).await.split();
    let activity = Activity::new();
    let mut said_goodbye = false;
    let end = {
        let reading = reading(&mut stream, dialect, fillers, &activity);
        tokio::pin!(reading);
        tokio::select! {
            end = &mut reading => end,
            end = writing(&mut sink, messages, &activity) => match end {
                // Everything was sent. Ignore further data, but wait for the client to close.
                Ok(()) => {
                    said_goodbye = true;
                    goodbye(&mut sink, CloseCode::Normal, "").await;
                    let _ = tokio::time::timeout(LINGER, &mut reading).await;
                    Ok(())
                }
                Err(end) => Err(end),
            }
        }
    };
    if !said_goodbye {
        let (code, why) = match &end {
            Ok(()) => (CloseCode::Normal, String::new()),
            Err(End::Idle) => (CloseCode::Away, String::new()),
            Err(End::Message(bad)) => (CloseCode::Protocol, bad.to_string()),
            Err(End::Ws(WsError::Capacity(CapacityError::MessageTooLong { max_size, .. }))) => {
                let why = format!("a message may have {max_size} bytes");
                (CloseCode::Size, why)
            }
            Err(End::Ws(WsError::Utf8(_))) => (CloseCode::Invalid, "not UTF-8".to_owned()),
            Err(End::Ws(WsError::Protocol(error))) => (CloseCode::Protocol, error.to_string()),
            // The connection is broken, so no close frame can be sent.
            Err(End::Ws(_)) => return end,
        };
        goodbye(&mut sink, code, &why).await;
    }
    let _ = tokio::time::timeout(LINGER, sink.close()).await;
    drop(session);
    if end.is_err()
        && let Ok(ws) = sink.reunite(stream)
    {
        drain(ws.into_inner()).await;
    }
    end
}

/// Shuts down the write side and discards the client's remaining data for a while. Closing with
/// unread data resets the connection, and the client might then miss the close reason.
async fn drain(mut io: impl AsyncRead + AsyncWrite + Unpin) {
    let rest = async {
        io.shutdown().await?;
        tokio::io::copy(&mut io, &mut tokio::io::sink()).await
    };
    // The connection is closing anyway.
    let _ = tokio::time::timeout(LINGER, rest).await;
}

/// Sends a close frame, and gives up if the peer does not read it.
async fn goodbye(
    sink: &mut (impl Sink<Message, Error = WsError> + Unpin),
    code: CloseCode,
    why: &str,
) {
    // The reason of a close has 123 bytes at most (RFC 6455, 5.5); ours are short and ASCII.
    let reason: String = why.chars().filter(char::is_ascii).take(120).collect();
    let close = Message::Close(Some(CloseFrame {
        code,
        reason: Utf8Bytes::from(reason),
    }));
    let _ = tokio::time::timeout(LINGER, sink.send(close)).await;
}

/// Reads until the client closes.
async fn reading(
    mut stream: impl Stream<Item = Result<Message, WsError>> + Unpin,
    dialect: Dialect,
    mut fillers: Vec<Option<InboxSender>>,
    activity: &Activity,
) -> Result<(), End> {
    while let Some(message) = stream.next().await {
        let bytes: Bytes = match message? {
            Message::Binary(bytes) => bytes,
            Message::Text(text) => text.into(),
            Message::Close(_) => return Ok(()),
            // The library handles these.
            Message::Ping(_) | Message::Pong(_) | Message::Frame(_) => continue,
        };
        activity.note();
        match channel::decode(dialect.form, dialect.closes, bytes)? {
            ClientMessage::Nothing => {}
            ClientMessage::Data(channel, bytes) => {
                if let Some(Some(filler)) = fillers.get(usize::from(channel)) {
                    filler.fill(bytes).await;
                }
            }
            ClientMessage::Close(channel) => {
                let filler = fillers.get_mut(usize::from(channel));
                if let Some(filler) = filler.and_then(Option::take) {
                    filler.end();
                }
            }
        }
    }
    Ok(())
}

/// Writes until there are no more messages.
async fn writing(
    sink: &mut (impl Sink<Message, Error = WsError> + Unpin),
    messages: impl Stream<Item = Message>,
    activity: &Activity,
) -> Result<(), End> {
    tokio::pin!(messages);
    let mut ping = tokio::time::interval(PING_EVERY);
    ping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ping.reset();
    loop {
        let message = tokio::select! {
            message = messages.next() => {
                let Some(message) = message else { return Ok(()) };
                activity.note();
                message
            }
            _ = ping.tick() => {
                if activity.idle_for_too_long() {
                    return Err(End::Idle);
                }
                Message::Ping(Bytes::new())
            }
        };
        tokio::time::timeout(IDLE_MAX, sink.send(message))
            .await
            .map_err(|_| End::Idle)??;
    }
}
