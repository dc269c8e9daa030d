//! Rotates the signing keys of service account tokens. `POST /openid/v1/jwks` adds a key.
//! `DELETE /openid/v1/jwks/ID` removes one and invalidates its tokens.

use axum::response::Response;
use euston_model::error::Result;
use http::{Method, StatusCode};
use serde_json::json;

use super::codec::respond;
use crate::access::Tokens;
use crate::storage::Storage;

/// The path of the public key set.
pub const PATH: &str = "/openid/v1/jwks";

/// A requested change to the keys.
pub enum Change<'a> {
    /// Add a key.
    Add,
    /// Remove the key with this ID.
    Remove(&'a str),
}

impl<'a> Change<'a> {
    /// Parses a request. `None` if it is not a key change.
    pub fn of(method: &Method, path: &'a str) -> Option<Self> {
        let below = path.strip_prefix(PATH)?;
        match (method.as_str(), below.strip_prefix('/')) {
            ("POST", None) if below.is_empty() => Some(Change::Add),
            ("DELETE", Some(id)) => Some(Change::Remove(id)),
            _ => None,
        }
    }

    /// Applies the change.
    ///
    /// # Errors
    /// As [`Tokens::add_key`] and [`Tokens::remove_key`].
    pub async fn make(self, tokens: &Tokens, storage: &Storage) -> Result<Response> {
        match self {
            Change::Add => {
                let key = tokens.add_key(storage).await?;
                Ok(respond::json(StatusCode::CREATED, key.to_string()))
            }
            Change::Remove(id) => {
                tokens.remove_key(storage, id).await?;
                let status = json!({
                    "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
                    "details": { "name": id, "kind": "keys" },
                });
                Ok(respond::json(StatusCode::OK, status.to_string()))
            }
        }
    }
}
