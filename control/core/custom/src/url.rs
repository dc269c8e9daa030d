//! URLs as Go's `net/url` reads them, for the format `uri` and CEL's URL library. The `url` crate follows the WHATWG
//! standard instead, which accepts other inputs and normalizes them.

use std::net::Ipv6Addr;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// What Go escapes when it encodes a path.
#[rustfmt::skip]
const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'$').remove(b'&').remove(b'+')
    .remove(b',').remove(b'/').remove(b':').remove(b';').remove(b'=').remove(b'@');

/// An absolute URL or an absolute path.
#[derive(Debug, Default)]
pub(crate) struct Url {
    /// The whole URL, with the scheme in lower case.
    pub(crate) text: String,
    pub(crate) scheme: String,
    /// With the port.
    pub(crate) host: String,
    path: String,
    query: String,
}

impl Url {
    /// Whether Go's `ParseRequestURI` accepts the text.
    pub(crate) fn is_valid(text: &str) -> bool {
        Url::split(text, true).is_some()
    }

    /// Splits a valid URL as Go's `Parse` does, which also knows fragments and `//host`.
    pub(crate) fn parse(text: &str) -> Option<Url> {
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let valid = Url::is_valid(text) && has_valid_escapes(fragment);
        let mut url = Url::split(before, false).filter(|_| valid)?;
        url.text = format!("{}{}", url.scheme, &text[url.scheme.len()..]);
        Some(url)
    }

    fn split(text: &str, request: bool) -> Option<Url> {
        if text.contains(|c: char| c.is_ascii_control()) {
            return None;
        }
        let (scheme, rest) = match text.starts_with('/') || text == "*" {
            true => ("", text),
            false => text.split_once(':').filter(|(scheme, _)| {
                scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(scheme, "+-.")
            })?,
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) if !scheme.is_empty() || !(request || rest.starts_with('/')) => {
                rest.split_at(rest.find('/').unwrap_or(rest.len()))
            }
            // An opaque URL such as `mailto:a@b` has no path.
            _ if !scheme.is_empty() && !rest.starts_with('/') => ("", ""),
            _ => ("", rest),
        };
        let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let valid = consists_of(user, "-._:~!$&'()*+,;=%@")
            && is_host(host)
            && [user, host, path].into_iter().all(has_valid_escapes);
        valid.then(|| Url {
            scheme: scheme.to_ascii_lowercase(),
            host: percent_decode_str(host).decode_utf8_lossy().into_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
            ..Url::default()
        })
    }

    /// The host without brackets, and the port or an empty string.
    pub(crate) fn host_and_port(&self) -> (&str, &str) {
        let (host, port) = split_port(&self.host);
        (unbracket(host).unwrap_or(host), port)
    }

    /// The path as it was written if that is a valid encoding, and otherwise encoded again.
    pub(crate) fn escaped_path(&self) -> String {
        if consists_of(&self.path, "-_.~!$&'()*+,;=:@[]%/") {
            return self.path.clone();
        }
        let decoded: Vec<u8> = percent_decode_str(&self.path).collect();
        percent_encode(&decoded, ESCAPED_IN_PATH).to_string()
    }

    /// The decoded keys and values of the query, without malformed pairs.
    pub(crate) fn query_pairs(&self) -> impl Iterator<Item = [String; 2]> {
        let valid =
            |pair: &&str| !pair.is_empty() && !pair.contains(';') && has_valid_escapes(pair);
        self.query.split('&').filter(valid).map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            [key, value].map(|part| {
                let part = part.replace('+', " ");
                percent_decode_str(&part).decode_utf8_lossy().into_owned()
            })
        })
    }
}

/// Whether a text has only ASCII letters, digits and `others`.
fn consists_of(text: &str, others: &str) -> bool {
    (text.chars()).all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

fn has_valid_escapes(text: &str) -> bool {
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    (text.split('%').skip(1)).all(|rest| rest.as_bytes().get(..2).is_some_and(is_hex))
}

fn split_port(host: &str) -> (&str, &str) {
    let split = host.rsplit_once(':');
    let split = split.filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    split.unwrap_or((host, ""))
}

fn unbracket(host: &str) -> Option<&str> {
    host.strip_prefix('[')?.strip_suffix(']')
}

fn is_host(host: &str) -> bool {
    let (name, _) = split_port(host);
    if name.contains('[') {
        let address = unbracket(name).and_then(|inner| inner.split("%25").next());
        return address.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
    }
    let invalid_port = name.len() == host.len() && name.contains(':');
    // Of ASCII, only `%` itself may be escaped.
    let escapes_ascii = |rest: &str| !rest.starts_with("25") && rest < "8";
    let ascii: String = name.chars().filter(char::is_ascii).collect();
    !invalid_port
        && !name.split('%').skip(1).any(escapes_ascii)
        && consists_of(&ascii, "-_.~!$&'()*+,;=:]<>\"%")
}
