//! WebSocket: channels in messages, and a byte stream in messages.

pub(crate) mod channel;
pub(crate) mod connection;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
pub(crate) mod tunnel;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

/// The maximum size of a client message, which is buffered whole. kubectl sends 32 KiB, but scripts
/// may send everything at once. A longer message ends the session with code 1009.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// Bytes that are read, and gathered for writing, at once.
const BUFFER_BYTES: usize = 32 << 10;

async fn over<IO>(io: IO, config: WebSocketConfig) -> WebSocketStream<IO>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await
}

fn config() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_write_buffer_size(16 * BUFFER_BYTES)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
}
