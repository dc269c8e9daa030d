//! Certificates, and servers and clients for mutual TLS.
//!
//! One certificate [`Authority`] per cluster signs everything. A client certificate identifies the
//! caller: the subject's common name is the user, and its organizations are the groups, as in
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#x509-client-certificates>.
//! [`serve`] adds this to every request as a [`PeerIdentity`]; [`HttpsClient`] is the client. Both
//! pick up the replacement of a [`Renewable`] identity and of its [`Trust`] bundle.

mod activity;
mod authority;
mod certificate;
mod client;
mod compat;
mod config;
mod csr;
mod error;
mod fallback;
pub mod files;
mod fingerprint;
mod identify;
mod identity;
mod metrics;
mod outside;
mod peers;
mod pod;
mod renewable;
mod request;
mod resolvers;
mod response_body;
mod rest;
mod serve;
mod trust;

#[doc(hidden)]
pub mod internal {
    pub use crate::pod::{
        HandshakeError, POD_SOCKET, PodClient, PodConnection, Stream, Unanswered, Usage,
        origin_form, usage_of,
    };
}

pub use authority::{Authority, Phase, Rotation, loopback_sans, verify_statement};
pub use certificate::Certificate;
pub use client::{ClientBody, H2_CONNECTION_WINDOW, H2_STREAM_WINDOW, HttpsClient, SendError};
pub use compat::*;
pub use config::{ClientAuth, client_config, public_config, server_config};
pub use csr::SigningRequest;
pub use error::{TlsError, chain};
pub use fallback::self_signed;
pub use fingerprint::Fingerprint;
pub use identify::identify;
pub use identity::{Identity, PeerCertificate, PeerIdentity};
pub use metrics::expiry_metrics;
pub use outside::{is_loopback, outside_client, parse_roots};
pub use renewable::{Renewable, Trust};
pub use request::{RequestedSubject, read_bundle, read_request};
pub use response_body::ResponseBody;
pub use serve::{ServeLimits, serve};
pub use trust::{FetchCaError, fetch_ca, fetch_successor_ca};
