//! The keys that service accounts' tokens are signed with, for those who want others: `POST /openid/v1/jwks` makes one,
//! `DELETE /openid/v1/jwks/ID` takes one away, with all that it signed.

use axum::response::Response;
use euston_model::error::Result;
use http::{Method, StatusCode};
use serde_json::json;

use super::codec::respond;
use crate::access::Tokens;
use crate::storage::Storage;

/// Where the public halves are.
pub const PATH: &str = "/openid/v1/jwks";

/// What somebody wants of the keys.
pub enum Change<'a> {
    /// Another one.
    Add,
    /// One less, by its id.
    Remove(&'a str),
}

impl<'a> Change<'a> {
    /// Reads a request; `None` if it is about something else.
    pub fn of(method: &Method, path: &'a str) -> Option<Self> {
        let below = path.strip_prefix(PATH)?;
        match (method.as_str(), below.strip_prefix('/')) {
            ("POST", None) if below.is_empty() => Some(Change::Add),
            ("DELETE", Some(id)) => Some(Change::Remove(id)),
            _ => None,
        }
    }

    /// Does it.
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
