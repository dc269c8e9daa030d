//! The servers' members of the data log.

use euston_data::Error;

use super::Service;
use crate::log::{self, store_error};
use crate::membership::{Roster, plan};
use crate::space;

impl Service {
    /// Whether a server votes in the data log, or there is none. Only then may it vote in the control plane's store, so that
    /// whatever failure the control plane survives, the data does too.
    pub fn has_joined(&self, server: u64) -> bool {
        let votes = || {
            let roster = Roster::local(self.0.control.as_ref()?).ok()?;
            let members = self.running()?.members();
            let id = plan::member_of(&roster, &members, server)?;
            Some(members.iter().any(|one| one.id == id && !one.learner))
        };
        !self.is_created() || votes() == Some(true)
    }

    /// The names of the reachable servers whose disks keep all data from growing.
    pub fn full_servers(&self) -> Vec<String> {
        let names = || {
            let (control, store) = (self.0.control.as_ref()?, self.running()?);
            let full: Vec<u64> = space::reachable(&store)
                .filter(|id| space::is_marked_full(&store, *id))
                .collect();
            let (roster, members) = (Roster::local(control).ok()?, store.members());
            let is_full = |server| {
                plan::member_of(&roster, &members, server).is_some_and(|id| full.contains(&id))
            };
            let servers = control
                .members()
                .into_iter()
                .filter(|server| is_full(server.id));
            Some(servers.map(|server| server.name).collect())
        };
        names().unwrap_or_default()
    }

    /// Removes a server's member. Call it before the server is removed and exits: of two members, one alone could not.
    pub async fn remove_server(&self, server: u64) -> Result<(), Error> {
        let (Some(control), Some(store)) = (&self.0.control, self.store_if_created().await?) else {
            return Ok(());
        };
        log::barrier(&store).await?;
        let roster = Self::roster(control).await?;
        match plan::member_of(&roster, &store.members(), server) {
            Some(member) => store.member_remove(member).await.map_err(store_error),
            None => Ok(()),
        }
    }
}
