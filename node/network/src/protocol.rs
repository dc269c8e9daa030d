//! Which HTTP version a request uses on the connection to its backend.

use crate::body::Body;
use http::{Request, header};

/// The HTTP version that a port declares. As an extension of a request, that of the request's destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendProtocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2 without TLS, with prior knowledge (RFC 9113, 3.3).
    H2c,
}

impl BackendProtocol {
    /// Reads an `appProtocol`: Kubernetes' standard values, and those that Istio and Knative use.
    pub(crate) fn from_app_protocol(value: &str) -> Option<Self> {
        match value.to_ascii_lowercase().as_str() {
            "kubernetes.io/h2c" | "h2c" | "http2" | "grpc" => Some(Self::H2c),
            "kubernetes.io/ws" | "http" | "http1" | "grpc-web" => Some(Self::Http1),
            _ => None,
        }
    }

    /// Reads a port's name, as Knative does. Other names, such as `http`, are too common to declare a version.
    pub(crate) fn from_port_name(name: &str) -> Option<Self> {
        match name {
            "h2c" => Some(Self::H2c),
            "http1" => Some(Self::Http1),
            _ => None,
        }
    }

    /// The version for a request: the declared one, otherwise HTTP/2 only for gRPC, which cannot work without it.
    pub(crate) fn of(request: &Request<Body>) -> Self {
        let declared = request.extensions().get().copied();
        declared.unwrap_or_else(|| {
            let content_type = request.headers().get(header::CONTENT_TYPE);
            let rest =
                content_type.and_then(|one| one.as_bytes().strip_prefix(b"application/grpc"));
            match rest {
                // Not `application/grpc-web`, which browsers and HTTP/1.1 servers use.
                Some([] | [b'+' | b';', ..]) => Self::H2c,
                _ => Self::Http1,
            }
        })
    }

    /// Records the destination's protocol in a request, unless it has one.
    pub(crate) fn declare(protocol: Option<Self>, request: &mut Request<Body>) {
        if let Some(protocol) = protocol {
            request.extensions_mut().get_or_insert(protocol);
        }
    }
}
