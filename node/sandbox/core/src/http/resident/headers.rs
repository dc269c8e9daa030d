//! The `headers` of `euston:process/server`. One string costs an interpreter far less than a list of pairs.

use crate::state::HEADER_BYTES_MAX;
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue};

/// Far below the capacity of a `HeaderMap`, to which the node adds more.
const HEADERS_MAX: usize = 4096;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error("its headers exceed {HEADER_BYTES_MAX} bytes or {HEADERS_MAX} lines")]
    TooLarge,
    #[error("a header has an invalid name")]
    Name,
    #[error("its header {0} has an invalid value")]
    Value(HeaderName),
}

pub(crate) fn encode(headers: &HeaderMap) -> String {
    let mut text = String::with_capacity(headers.len() * 48);
    for (name, value) in headers {
        text.extend([name.as_str(), ":"]);
        match value.to_str() {
            Ok(ascii) => text.push_str(ascii),
            Err(_) => text.extend(value.as_bytes().iter().copied().map(char::from)),
        }
        text.push('\n');
    }
    text
}

/// Returns the headers of a response without the connection-specific ones, and its `Content-Length`.
pub(crate) fn decode(text: &str) -> Result<(HeaderMap, Option<u64>), HeaderError> {
    let (mut headers, mut length) = (HeaderMap::new(), None);
    for line in text.split_terminator('\n') {
        if text.len() > HEADER_BYTES_MAX || headers.len() == HEADERS_MAX {
            return Err(HeaderError::TooLarge);
        }
        let (name, value) = line.split_once(':').ok_or(HeaderError::Name)?;
        let name = HeaderName::try_from(name).map_err(|_| HeaderError::Name)?;
        let value = value.trim_matches([' ', '\t']);
        let invalid = || HeaderError::Value(name.clone());
        if name == CONTENT_LENGTH {
            let own = value
                .parse::<u64>()
                .ok()
                .filter(|_| !value.starts_with('+'));
            match length.replace(own.ok_or_else(invalid)?) {
                None => {}
                earlier if earlier == own => continue,
                _ => return Err(invalid()),
            }
        }
        let bytes: Result<Vec<_>, _> = value.chars().map(u8::try_from).collect();
        let value = HeaderValue::try_from(bytes.map_err(|_| invalid())?).map_err(|_| invalid())?;
        if !(name == CONNECTION
            || name == TRANSFER_ENCODING
            || name == UPGRADE
            || name == "keep-alive")
        {
            let added = headers.try_append(name, value);
            added.map_err(|_| HeaderError::TooLarge)?;
        }
    }
    Ok((headers, length))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;

    #[test]
    fn valid_headers_are_kept_and_others_are_named() {
        let text = "Set-Cookie: a\nConnection:close\nset-cookie:\u{e9}:\ncontent-length:7\ncontent-length:7\n";
        let (headers, length) = decode(text).unwrap();
        assert_eq!(
            encode(&headers),
            "set-cookie:a\nset-cookie:\u{e9}:\ncontent-length:7\n"
        );
        assert_eq!(length, Some(7));
        let value = |name| HeaderError::Value(HeaderName::from_static(name));
        for (text, error) in [
            ("a b:c\n", HeaderError::Name),
            ("a\n", HeaderError::Name),
            ("a:b\rc\n", value("a")),
            ("a:\u{10a}\n", value("a")),
            ("content-length:+1\n", value("content-length")),
            (
                "content-length:1\ncontent-length:2\n",
                value("content-length"),
            ),
            (&"a:\n".repeat(5000), HeaderError::TooLarge),
        ] {
            assert_eq!(decode(text), Err(error));
        }
    }

    #[test]
    fn random_headers_round_trip() {
        let parts = [
            "a:",
            "B:",
            "content-length:",
            "\n",
            "\n",
            " ",
            "1",
            "\u{ff}",
            "\r",
            "upgrade:",
        ];
        for seed in 0..5000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let text: String = (0..seed % 9)
                .map(|_| *parts.choose(&mut rng).unwrap())
                .collect();
            if let Ok(decoded) = decode(&text) {
                assert_eq!(decode(&encode(&decoded.0)), Ok(decoded), "{text:?}");
            }
        }
    }
}
