//! The record of the one server that is being removed.
//!
//! A server leaves the data log before it leaves the control plane's store. If it got a new member in between, its exit
//! could cost the data log its quorum. The record has a lease, so that a server whose removal was abandoned joins again.

use raft_store::{Compare, CompareOp, Error, Op, Store, Txn};

use super::{LEAVING, Roster, member_name};

/// Longer than the two membership changes of a removal.
const LEASE_SECONDS: i64 = 60;

/// Keeps a server from getting a member of the data log, and other servers from being removed.
#[derive(Debug)]
pub struct Departure {
    lease: i64,
}

impl Departure {
    /// Records that `server` is leaving; `None` while another server is.
    ///
    /// # Errors
    /// Those of a write to the control plane's store.
    pub async fn begin(control: &Store, server: u64) -> Result<Option<Self>, Error> {
        let roster = Roster::current(control).await?;
        if roster.leaving.is_some_and(|other| other != server) {
            return Ok(None);
        }
        let lease = control.lease_grant(0, LEASE_SECONDS).await?.id;
        let revision = roster.revisions.get(LEAVING).copied().unwrap_or_default();
        let txn = Txn {
            compare: vec![Compare::mod_revision(LEAVING, CompareOp::Equal, revision)],
            success: vec![Op::put_with_lease(LEAVING, member_name(server), lease)],
            failure: Vec::new(),
        };
        Ok(control.txn(txn).await?.succeeded.then_some(Self { lease }))
    }

    /// Lets the server stay. After its removal, the record has no effect.
    pub async fn cancel(self, control: &Store) {
        if let Err(error) = control.lease_revoke(self.lease).await {
            tracing::debug!(%error, "the record of a removal stays until it expires");
        }
    }
}
