//! The key `protocol`.

use std::str::FromStr;

/// What a server that listens on its own socket speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// HTTP/1.1 without TLS, and its upgrades.
    Http,
    /// HTTP/2 without TLS.
    Grpc,
    /// Anything else. Nodes pass its bytes on unread.
    Tcp,
}

impl Protocol {
    /// Its value of `protocol`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Grpc => "grpc",
            Self::Tcp => "tcp",
        }
    }
}

impl FromStr for Protocol {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = [Self::Http, Self::Grpc, Self::Tcp].into_iter();
        all.find(|protocol| protocol.name() == text)
            .ok_or_else(|| "expected http, grpc or tcp (also for a server with its own TLS)".into())
    }
}
