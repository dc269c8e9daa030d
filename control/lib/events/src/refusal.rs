//! Why an event was not accepted.

/// An error for the producer of an event.
#[derive(Clone, PartialEq, Eq, prost::Message, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    /// See [`Refusal::kind`].
    #[prost(enumeration = "RefusalKind", tag = "1")]
    pub kind: i32,
    /// For the user.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The causes. Only after [`RefusalKind::Unavailable`] may the event have been stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub enum RefusalKind {
    /// A later attempt may succeed.
    Unavailable = 0,
    /// The event is malformed, or has used up its `knativebrokerttl`.
    Invalid = 1,
    /// The producer may not use the Broker.
    Forbidden = 2,
    /// The Broker or Trigger does not exist.
    NotFound = 3,
    /// The event is too large.
    TooLarge = 4,
    /// The backlog is at its limit.
    Full = 5,
}

impl RefusalKind {
    /// A refusal of this kind.
    pub fn because(self, message: impl Into<String>) -> Refusal {
        Refusal {
            kind: self.into(),
            message: message.into(),
        }
    }

    /// The status of the HTTP response.
    pub fn status(self) -> http::StatusCode {
        match self {
            Self::Unavailable => http::StatusCode::SERVICE_UNAVAILABLE,
            Self::Invalid => http::StatusCode::BAD_REQUEST,
            Self::Forbidden => http::StatusCode::FORBIDDEN,
            Self::NotFound => http::StatusCode::NOT_FOUND,
            Self::TooLarge => http::StatusCode::PAYLOAD_TOO_LARGE,
            Self::Full => http::StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

impl Refusal {
    /// The response to the producer.
    pub fn to_http(&self) -> http::Response<bytes::Bytes> {
        use http::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
        let mut response = http::Response::new(format!("{self}\n").into());
        *response.status_mut() = self.kind().status();
        let headers = response.headers_mut();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("text/plain; charset=utf-8"),
        );
        if matches!(self.kind(), RefusalKind::Unavailable | RefusalKind::Full) {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
