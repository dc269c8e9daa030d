//! Messages of the `channel.k8s.io` protocols: the channel's number, then its bytes.
//!
//! Follows `k8s.io/apimachinery/pkg/util/remotecommand` and `k8s.io/apiserver/pkg/util/wsstream`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{BufMut, Bytes, BytesMut};

/// The number of v5's message that closes a channel.
const CLOSE: u8 = 255;

/// How the bytes of a message are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// A byte for the channel, then the bytes as they are.
    Binary,
    /// The channel as a digit, then base64, as text.
    Base64,
    /// A single channel without a number, as raw bytes.
    Plain,
    /// The same as base64, as text.
    PlainBase64,
}

impl Form {
    /// Whether messages are text.
    pub(crate) fn is_text(self) -> bool {
        matches!(self, Form::Base64 | Form::PlainBase64)
    }
}

/// A decoded client message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientMessage {
    /// Bytes for a channel.
    Data(u8, Bytes),
    /// The end of a channel (v5).
    Close(u8),
    /// An empty message, which clients send as a keep-alive.
    Nothing,
}

/// A message that violates the protocol.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadMessage {
    /// A base64 message does not begin with a channel's digit.
    #[error("a message begins with {0:?}, not with the digit of its channel")]
    Channel(char),
    /// It is not base64.
    #[error("a message is not base64: {0}")]
    Base64(String),
    /// A v5 close message does not name exactly one channel.
    #[error("a close message of {0} bytes, not 2")]
    Close(usize),
}

/// Decodes a message. `closes` says whether the protocol has close messages for channels.
///
/// # Errors
/// See [`BadMessage`].
pub(crate) fn decode(
    form: Form,
    closes: bool,
    mut message: Bytes,
) -> Result<ClientMessage, BadMessage> {
    let Some(&first) = message.first() else {
        return Ok(ClientMessage::Nothing);
    };
    match form {
        Form::Binary if closes && first == CLOSE => match message[..] {
            [_, channel] => Ok(ClientMessage::Close(channel)),
            _ => Err(BadMessage::Close(message.len())),
        },
        Form::Binary => Ok(ClientMessage::Data(first, message.split_off(1))),
        Form::Base64 => {
            if !first.is_ascii_digit() {
                return Err(BadMessage::Channel(char::from(first)));
            }
            let bytes = STANDARD
                .decode(&message[1..])
                .map_err(|error| BadMessage::Base64(error.to_string()))?;
            Ok(ClientMessage::Data(first - b'0', bytes.into()))
        }
        // These forms are one-way, so client messages are ignored.
        Form::Plain | Form::PlainBase64 => Ok(ClientMessage::Nothing),
    }
}

/// Writes a message.
pub(crate) fn encode(form: Form, channel: u8, bytes: &[u8]) -> Bytes {
    match form {
        Form::Binary => {
            let mut message = BytesMut::with_capacity(1 + bytes.len());
            message.put_u8(channel);
            message.extend_from_slice(bytes);
            message.freeze()
        }
        Form::Base64 => {
            let mut text = String::with_capacity(1 + bytes.len().div_ceil(3) * 4);
            text.push(char::from(b'0' + channel % 10));
            STANDARD.encode_string(bytes, &mut text);
            text.into()
        }
        Form::Plain => Bytes::copy_from_slice(bytes),
        Form::PlainBase64 => STANDARD.encode(bytes).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(channel: u8, bytes: &'static [u8]) -> Result<ClientMessage, BadMessage> {
        Ok(ClientMessage::Data(channel, Bytes::from_static(bytes)))
    }

    #[test]
    fn messages_are_read_in_every_form() {
        use Form::{Base64, Binary};
        for (form, closes, message, expect) in [
            (Binary, true, &b""[..], Ok(ClientMessage::Nothing)),
            (Binary, true, b"\0abc", data(0, b"abc")),
            (Binary, true, b"\x04", data(4, b"")),
            (Binary, true, b"\xff\0", Ok(ClientMessage::Close(0))),
            (Binary, true, b"\xff", Err(BadMessage::Close(1))),
            (Binary, true, b"\xff\0\0", Err(BadMessage::Close(3))),
            (Binary, false, b"\xff\0", data(255, b"\0")),
            (Base64, false, b"", Ok(ClientMessage::Nothing)),
            (Base64, false, b"0YWJj", data(0, b"abc")),
            (Base64, false, b"4", data(4, b"")),
            (Base64, false, b"\0YWJj", Err(BadMessage::Channel('\0'))),
            (
                Base64,
                false,
                b"0***",
                Err(BadMessage::Base64("Invalid symbol 42, offset 0.".into())),
            ),
        ] {
            let got = decode(form, closes, Bytes::from_static(message));
            assert_eq!(got, expect, "{form:?} {message:?}");
        }
    }

    #[test]
    fn what_is_written_is_read() {
        for form in [Form::Binary, Form::Base64] {
            for bytes in [&b""[..], b"a", b"ab", b"abc", &[0xff; 300]] {
                let message = encode(form, 3, bytes);
                let said = decode(form, true, message).unwrap();
                assert_eq!(said, ClientMessage::Data(3, Bytes::copy_from_slice(bytes)));
            }
        }
        assert_eq!(&encode(Form::Plain, 0, b"abc")[..], b"abc");
        assert_eq!(&encode(Form::PlainBase64, 0, b"abc")[..], b"YWJj");
        assert_eq!(&encode(Form::Base64, 1, b"abc")[..], b"1YWJj");
        assert_eq!(&encode(Form::Binary, 1, b"abc")[..], b"\x01abc");
    }
}
