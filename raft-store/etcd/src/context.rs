//! What all services of a server share.

use raft_store::{Revision, Store};
use tokio_util::sync::CancellationToken;

use crate::config::EtcdConfig;
use crate::etcdserverpb::ResponseHeader;
use crate::translate::wire;

pub(crate) struct Context {
    pub(crate) store: Store,
    pub(crate) config: EtcdConfig,
    /// Cancelled at shutdown: streams end, and no more connections are accepted.
    pub(crate) stop: CancellationToken,
    cluster_id: u64,
    member_id: u64,
}

impl Context {
    pub(crate) fn new(store: Store, config: EtcdConfig) -> Self {
        let status = store.status();
        Self {
            store,
            config,
            stop: CancellationToken::new(),
            cluster_id: status.cluster_id,
            member_id: status.member_id,
        }
    }

    pub(crate) fn member_id(&self) -> u64 {
        self.member_id
    }

    /// A response header with this revision.
    pub(crate) fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision: wire(revision),
            raft_term: self.store.term(),
        }
    }

    /// A response header with the current revision.
    pub(crate) fn header_now(&self) -> ResponseHeader {
        self.header(self.store.revision())
    }
}
