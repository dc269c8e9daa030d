//! Passes a deletion to the code of `euston app delete`, which also removes Secrets that the page cannot see.

use axum::http::StatusCode;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::Shared;
use crate::failure::Failure;

/// Deletes an application, given its namespace and `KIND/NAME`, within a time limit. Neither is validated. The error is a message for the user.
pub type Delete =
    Box<dyn Fn(String, String) -> BoxFuture<'static, Result<Value, String>> + Send + Sync>;

pub(crate) async fn run(shared: &Shared, query: &str) -> Result<Value, Failure> {
    let parameter = |wanted: &str| {
        let found = form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == wanted);
        let missing = || Failure::new(StatusCode::BAD_REQUEST, format!("{wanted} is required"));
        found
            .map(|(_, value)| value.into_owned())
            .ok_or_else(missing)
    };
    let unsupported = || Failure::new(StatusCode::NOT_IMPLEMENTED, "deletion is not set up");
    let delete = shared.delete.as_ref().ok_or_else(unsupported)?;
    // In a task, so that closing the page does not stop it between two objects.
    tokio::spawn(delete(parameter("namespace")?, parameter("name")?))
        .await
        .map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, error))?
        .map_err(|message| Failure::new(StatusCode::UNPROCESSABLE_ENTITY, message))
}
