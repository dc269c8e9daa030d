//! Fuzz target: frames of WebSocket, and the messages in them.

use std::io::{Cursor, Read, Result, Write};

use tokio_tungstenite::tungstenite::protocol::{Role, WebSocket};

use super::channel::{ClientMessage, Form, decode, encode};
use super::{MESSAGE_BYTES_MAX, config};

/// A socket that yields the client's bytes and discards writes.
struct Sent<'a>(Cursor<&'a [u8]>);

impl Read for Sent<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Sent<'_> {
    fn write(&mut self, buffer: &[u8]) -> Result<usize> {
        Ok(buffer.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Checks that messages decoded from client bytes are bounded and survive a round trip.
///
/// # Panics
/// If a check fails.
pub fn websocket_frames(data: &[u8]) {
    let Some((&form, bytes)) = data.split_first() else {
        return;
    };
    let form = [Form::Binary, Form::Base64, Form::Plain][usize::from(form) % 3];
    let mut socket =
        WebSocket::from_raw_socket(Sent(Cursor::new(bytes)), Role::Server, Some(config()));
    while let Ok(message) = socket.read() {
        let message = message.into_data();
        assert!(message.len() <= MESSAGE_BYTES_MAX);
        for closes in [false, true] {
            if let Ok(ClientMessage::Data(channel, bytes)) = decode(form, closes, message.clone()) {
                let again = encode(form, channel, &bytes);
                assert_eq!(
                    decode(form, closes, again),
                    Ok(ClientMessage::Data(channel, bytes))
                );
            }
        }
    }
}
