//! Opens a link for reads of buckets.

use crate::config::Heartbeat;
use euston_api::keyvalue::BATCH_PATH;
use euston_client::SERVER_NAME;
use euston_link::{Lockstep, buckets};
use euston_tls::HttpsClient;
use std::io;

/// `number` chooses among the servers that get the node's heartbeats. `None` if the server declines.
pub(crate) async fn dial(
    to: Heartbeat,
    ca_pem: String,
    number: usize,
) -> io::Result<Option<Lockstep>> {
    let (servers, identity) = ((to.servers)(), to.identity.borrow().clone());
    let Some(at) = number.checked_rem(servers.len()) else {
        return Ok(None);
    };
    let client =
        HttpsClient::of_server(&ca_pem, SERVER_NAME, Some(&identity)).map_err(io::Error::other)?;
    let wire = euston_link::dial(
        &client,
        format!("{}{BATCH_PATH}", servers[at]),
        buckets::PROTOCOL,
    )
    .await?;
    Ok(wire.ok().map(Lockstep::new))
}
