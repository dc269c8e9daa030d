//! Adapts the store's group of servers for the code that receives node heartbeats.

use async_trait::async_trait;
use euston_heartbeat::Group;
use raft_store::{Leadership, Store};
use tokio::sync::watch;

/// The feature level of the first version that waits for fencing delays.
const FENCING_DELAYS_SINCE: u32 = 2;

/// The members of the store.
pub(super) struct Members {
    store: Store,
    leadership: watch::Receiver<Leadership>,
}

impl Members {
    pub(super) fn new(store: Store) -> Self {
        let leadership = store.leadership();
        Self { store, leadership }
    }
}

#[async_trait]
impl Group for Members {
    fn leads(&self) -> Option<u64> {
        let now = *self.leadership.borrow();
        now.here.then_some(now.term)
    }

    fn leader_url(&self) -> Option<String> {
        let leader = self.leadership.borrow().leader?;
        let mut members = self.store.members().into_iter();
        let leader = members.find(|member| member.id == leader)?;
        leader.client_urls.into_iter().next()
    }

    fn is_alone(&self) -> bool {
        self.store.members().len() == 1
    }

    async fn confirm(&self) -> Result<(), String> {
        let confirmed = self.store.read_index().await;
        confirmed.map(|_| ()).map_err(|e| e.to_string())
    }

    fn honours_fencing_delays(&self) -> bool {
        self.store.feature_level() >= FENCING_DELAYS_SINCE
    }
}
