//! Errors of image operations.

use std::error::Error;
use std::fmt;

use http::StatusCode;
use serde::Deserialize;

use crate::ReferenceError;
use crate::contents::NotWasm;
use crate::layout::LayoutError;

/// A failed image operation. The message names the image.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ImageError {
    /// The reference is invalid.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// The reference names an external registry, but the operation needs the cluster's.
    #[error(
        "image {reference} is in the registry {host}, and this command works on the cluster's \
         registry: name the image {name}"
    )]
    OtherRegistry {
        /// As it was written.
        reference: String,
        /// The registry's host.
        host: String,
        /// The name without the host.
        name: String,
    },
    /// It was never pushed, or it was deleted.
    #[error(
        "image {reference} is not in the cluster's registry; push it with \
         `euston image push FILE {reference}`"
    )]
    NotFound {
        /// The image.
        reference: String,
    },
    /// An external registry does not have the image, or hides it from this client.
    #[error("image {reference} is not in the registry {host}{}", hint(*known))]
    NotThere {
        /// The image.
        reference: String,
        /// The registry's host.
        host: String,
        /// Whether credentials were sent.
        known: bool,
    },
    /// An external registry requires credentials, or rejects them.
    #[error(
        "cannot {action} {reference}: the registry {host} refuses with {status}: {message}{}",
        hint(*known)
    )]
    Denied {
        /// A verb.
        action: &'static str,
        /// The image.
        reference: String,
        /// The registry's host.
        host: String,
        /// HTTP status.
        status: StatusCode,
        /// Its explanation.
        message: String,
        /// Whether credentials were sent.
        known: bool,
    },
    /// It was pushed, and nothing in it can run here.
    #[error("image {reference} cannot be used: {source}")]
    Layout {
        /// The image.
        reference: String,
        /// What it is instead.
        source: LayoutError,
    },
    /// What is to be pushed is not a Wasm binary.
    #[error("cannot push {reference}: {source}")]
    NotWasm {
        /// The name it was to have.
        reference: String,
        /// What it is instead.
        source: NotWasm,
    },
    /// The registry responded with an error.
    #[error("cannot {action} {reference}: the registry responded with {status}: {message}")]
    Refused {
        /// A verb.
        action: &'static str,
        /// The image.
        reference: String,
        /// HTTP status.
        status: StatusCode,
        /// Its explanation.
        message: String,
    },
    /// The registry's response is invalid.
    #[error("cannot {action} {reference}: {why}")]
    Damaged {
        /// A verb.
        action: &'static str,
        /// The image.
        reference: String,
        /// What is wrong with the response.
        why: String,
    },
    /// The registry was not reached, or the connection broke.
    #[error("cannot {action} {reference}: {}", chain(source.as_ref()))]
    Transport {
        /// A verb.
        action: &'static str,
        /// The image.
        reference: String,
        /// The cause.
        source: Box<dyn Error + Send + Sync>,
    },
}

impl ImageError {
    /// Whether other credentials might do.
    pub fn is_denied(&self) -> bool {
        // Many registries respond with 404 to a client that lacks access.
        matches!(self, Self::Denied { .. } | Self::NotThere { .. })
    }
}

/// A hint for requests that were sent without credentials.
fn hint(known: bool) -> &'static str {
    if known {
        ""
    } else {
        "; if it is private, its credentials are missing (a pod names a Secret with them in \
         imagePullSecrets; the CLI uses those of `docker login`)"
    }
}

/// An error with its causes, omitting repeated text.
pub(crate) fn chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        next = cause.source();
    }
    text
}

/// The action and image that error messages name.
#[derive(Clone, Debug)]
pub(crate) struct ErrorContext {
    pub(crate) action: &'static str,
    pub(crate) reference: String,
    /// The registry's host; `None` is the cluster's own.
    pub(crate) host: Option<String>,
    /// Whether credentials are sent to an external registry.
    pub(crate) known: bool,
}

impl ErrorContext {
    pub(crate) fn damaged(&self, why: impl fmt::Display) -> ImageError {
        ImageError::Damaged {
            action: self.action,
            reference: self.reference.clone(),
            why: why.to_string(),
        }
    }

    pub(crate) fn layout(&self, source: LayoutError) -> ImageError {
        ImageError::Layout {
            reference: self.reference.clone(),
            source,
        }
    }

    pub(crate) fn transport(&self, source: Box<dyn Error + Send + Sync>) -> ImageError {
        ImageError::Transport {
            action: self.action,
            reference: self.reference.clone(),
            source,
        }
    }

    /// The error for a response with an unexpected status.
    pub(crate) fn refused(&self, status: StatusCode, body: &[u8]) -> ImageError {
        let (code, message) = explain(body);
        let reference = self.reference.clone();
        let missing = matches!(code.as_str(), "NAME_UNKNOWN" | "MANIFEST_UNKNOWN");
        match &self.host {
            None if status == StatusCode::NOT_FOUND && missing => {
                ImageError::NotFound { reference }
            }
            Some(host) if status == StatusCode::NOT_FOUND => ImageError::NotThere {
                reference,
                host: host.clone(),
                known: self.known,
            },
            Some(host) if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                ImageError::Denied {
                    action: self.action,
                    reference,
                    host: host.clone(),
                    status,
                    message,
                    known: self.known,
                }
            }
            _ => ImageError::Refused {
                action: self.action,
                reference,
                status,
                message,
            },
        }
    }
}

/// Code and message of an error body: a registry's, or a Kubernetes `Status`.
fn explain(body: &[u8]) -> (String, String) {
    #[derive(Deserialize)]
    struct One {
        code: String,
        #[serde(default)]
        message: String,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum ErrorBody {
        Oci { errors: Vec<One> },
        Status { reason: String, message: String },
    }
    let (code, message) = match serde_json::from_slice(body) {
        Ok(ErrorBody::Oci { errors }) => match errors.into_iter().next() {
            Some(one) if one.message.is_empty() => (one.code.clone(), one.code),
            Some(one) => (one.code, one.message),
            None => (String::new(), String::new()),
        },
        Ok(ErrorBody::Status { reason, message }) => (reason, message),
        Err(_) => (String::new(), String::from_utf8_lossy(body).into_owned()),
    };
    // It ends up in the status of pods.
    let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
    let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
    (
        code,
        if message.is_empty() {
            "no reason given".to_owned()
        } else {
            message
        },
    )
}

/// Limits a registry's error message; some respond with whole pages.
const MESSAGE_CHARS_MAX: usize = 300;
