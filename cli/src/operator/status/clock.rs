//! Compares this machine's clock with the cluster's. A single server may have no other clock to compare with.

use euston_health::report::{Problem, Severity, Subject};
use kube::Client;

/// A warning, because either clock may be the wrong one.
pub(super) async fn check(client: &Client) -> Option<Problem> {
    let offset = euston_client::internal::clock_offset(client).await?;
    let message = format!("this computer's clock is {offset} the cluster time");
    let remedy = "check the time synchronization of this computer and the servers";
    (offset.is_skewed())
        .then(|| Subject::cluster().problem(Severity::Warning, "ClockSkew", &message, remedy))
}
