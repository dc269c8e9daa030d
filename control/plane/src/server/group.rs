//! Adapts the store's group of members for the join service.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use euston_apiserver::encryption::Encryption;
use euston_join::{Alarm, AlarmList, Group, GroupError, GroupId, Member, MemberList, MemberStatus};
use raft_store::{DiskSpace, Error, Store};
use tokio::time::{sleep, timeout};

use super::removal::Removals;

/// How long a listing waits for the group to confirm it. After that, it shows the local state.
const CONFIRM_WITHIN: Duration = Duration::from_secs(1);
/// Between checks of the store's status.
const POLL: Duration = Duration::from_millis(10);
/// For a server that has just started to be seen as reachable.
const RECONNECT_WITHIN: Duration = Duration::from_secs(3);

/// The group that a store is a member of, and the data log, whose members follow it.
pub(super) struct StoreGroup {
    pub(super) store: Store,
    pub(super) data: euston_data_log::Service,
    /// `None` in a cluster that never has a second server.
    pub(super) removals: Option<Arc<Removals>>,
}

impl StoreGroup {
    /// Brings the local state up to date if the group responds in time, and returns whether it did.
    async fn confirm(&self) -> bool {
        matches!(
            timeout(CONFIRM_WITHIN, self.store.read_index()).await,
            Ok(Ok(_))
        )
    }

    /// Compacts all history if the store exceeds its quota: deleted objects count until then.
    async fn fit_quota(&self) -> Result<(), GroupError> {
        let (store, quota) = (&self.store, self.store.quota_bytes());
        if quota == 0 || store.status().db_bytes <= quota {
            return Ok(());
        }
        match store.compact(store.revision()).await {
            Ok(()) | Err(Error::Compacted { .. }) => {}
            Err(error) => return Err(group_error(error)),
        }
        let size = store.status().db_bytes_in_use;
        if size > quota {
            return Err(GroupError::Refused(format!(
                "the store holds {size} bytes after compaction, and its quota is {quota}: delete objects or raise --quota-backend-bytes"
            )));
        }
        let swept = async {
            while store.status().db_bytes > quota {
                sleep(POLL).await;
            }
        };
        let swept = timeout(store.request_timeout(), swept).await;
        swept.map_err(|_| GroupError::Unavailable("compaction is still running; try again".into()))
    }
}

#[async_trait]
impl Group for StoreGroup {
    fn cluster_id(&self) -> GroupId {
        GroupId(self.store.status().cluster_id)
    }

    async fn members(&self) -> Result<Vec<Member>, GroupError> {
        self.store.read_index().await.map_err(group_error)?;
        Ok(self.store.members().into_iter().map(member).collect())
    }

    async fn overview(&self) -> Result<MemberList, GroupError> {
        let confirmed = self.confirm().await;
        let (statuses, full) = (self.store.member_statuses(), self.data.full_servers());
        let mut members: Vec<Member> = self.store.members().into_iter().map(member).collect();
        for member in &mut members {
            if let Some(status) = statuses.iter().find(|status| status.id == member.id.0) {
                member.reachable = Some(status.reachable);
                member.status = member_status(status, full.contains(&member.name));
            }
        }
        let voters = || members.iter().filter(|member| !member.learner);
        let reachable = voters().filter(|member| member.reachable == Some(true));
        let leader = self.leader();
        // Over slow links and disks, a working group may need longer to confirm.
        let quorum = confirmed || (leader.is_some() && reachable.count() > voters().count() / 2);
        Ok(MemberList {
            cluster_id: self.cluster_id(),
            leader,
            quorum: Some(quorum),
            members,
        })
    }

    async fn alarms(&self) -> Result<AlarmList, GroupError> {
        self.confirm().await;
        let members = self.store.members();
        let alarms = self.store.alarms().into_iter().map(|(id, alarm)| {
            let member = members.iter().find(|member| member.id == id);
            Alarm {
                id: GroupId(id),
                name: member.map(|member| member.name.clone()).unwrap_or_default(),
                alarm: match alarm {
                    raft_store::Alarm::NoSpace => "NOSPACE".to_owned(),
                    raft_store::Alarm::Corrupt => "CORRUPT".to_owned(),
                },
            }
        });
        Ok(AlarmList {
            size_bytes: self.store.status().db_bytes,
            quota_bytes: self.store.quota_bytes(),
            alarms: alarms.collect(),
        })
    }

    async fn disarm(&self) -> Result<(), GroupError> {
        self.store.read_index().await.map_err(group_error)?;
        for (member, alarm) in self.store.alarms() {
            self.fit_quota().await?;
            let cleared = self.store.alarm(alarm, member, false).await;
            cleared.map_err(group_error)?;
        }
        Ok(())
    }

    fn leader(&self) -> Option<GroupId> {
        self.store.status().leader.map(GroupId)
    }

    async fn check_provider_keys(&self, fingerprints: &[String]) -> Result<(), GroupError> {
        let status = Box::pin(Encryption::default().status(&self.store)).await;
        let status = status.map_err(|error| GroupError::Unavailable(error.to_string()))?;
        // A key without a name is the CA's, which the server receives.
        match status.wrapped_by.filter(|key| key.name.is_some()) {
            Some(key) if !fingerprints.contains(&key.fingerprint) => {
                Err(GroupError::Refused(format!(
                    "its Secrets are encrypted with {key}, which the new server does not have: give \
                     --encryption-provider-config a file that lists that key"
                )))
            }
            _ => Ok(()),
        }
    }

    async fn add_learner(&self, peer_url: &str) -> Result<Member, GroupError> {
        let urls = vec![peer_url.to_owned()];
        let added = self.store.member_add(urls, true).await;
        added.map(member).map_err(group_error)
    }

    async fn promote(&self, id: GroupId) -> Result<(), GroupError> {
        if !self.data.has_joined(id.0) {
            let why = "the server is still receiving the data log: try again when it has it";
            return Err(GroupError::Refused(why.to_owned()));
        }
        self.store.member_promote(id.0).await.map_err(group_error)
    }

    async fn remove(&self, id: GroupId) -> Result<(), GroupError> {
        match &self.removals {
            Some(removals) => removals.within_request(id.0, None).await.map(drop),
            None => self.store.member_remove(id.0).await.map_err(group_error),
        }
    }

    async fn replace(&self, gone: GroupId, peer_url: &str) -> Result<Member, GroupError> {
        let only = || GroupError::Refused("the only server cannot be replaced".to_owned());
        let removals = self.removals.as_ref().ok_or_else(only)?;
        let successor = removals.within_request(gone.0, Some(peer_url.to_owned()));
        let removed = || GroupError::NotFound(format!("the member {gone} was removed meanwhile"));
        successor.await?.map(member).ok_or_else(removed)
    }

    async fn move_leader(&self, to: GroupId) -> Result<(), GroupError> {
        if self
            .store
            .members()
            .iter()
            .any(|one| one.id == to.0 && one.learner)
        {
            let why = "that server is still joining, and only a voter can lead";
            return Err(GroupError::Refused(why.to_owned()));
        }
        // The leader accepts no write during a transfer, so one that cannot succeed must not start.
        let is_lost = |status: &raft_store::MemberStatus| status.id == to.0 && !status.reachable;
        let reachable = async {
            while self.store.member_statuses().iter().any(is_lost) {
                sleep(POLL).await;
            }
        };
        if timeout(RECONNECT_WITHIN, reachable).await.is_err() {
            let why = "that server is unreachable; choose a healthy one from `euston member list`";
            return Err(GroupError::Refused(why.to_owned()));
        }
        self.store.move_leader(to.0).await.map_err(group_error)
    }
}

fn member(member: raft_store::Member) -> Member {
    Member {
        id: GroupId(member.id),
        // Published by the member itself, once it runs.
        started: !member.name.is_empty(),
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        learner: member.learner,
        reachable: None,
        status: MemberStatus::default(),
    }
}

fn member_status(status: &raft_store::MemberStatus, is_data_full: bool) -> MemberStatus {
    let health = match status.space {
        _ if !status.reachable => "unreachable",
        DiskSpace::Available if !is_data_full => "healthy",
        _ => "disk-full",
    };
    let round_trip = status.round_trip.filter(|_| status.reachable);
    MemberStatus {
        health: Some(health.to_owned()),
        lag: status.lag,
        version: status.version.clone(),
        round_trip_micros: round_trip.and_then(|time| time.as_micros().try_into().ok()),
    }
}

fn group_error(error: Error) -> GroupError {
    let sentence = error.to_string();
    match error {
        Error::MemberNotFound { .. } => GroupError::NotFound(sentence),
        Error::MemberExists
        | Error::NotLearner { .. }
        | Error::LearnerNotReady
        | Error::UnhealthyGroup => GroupError::Refused(sentence),
        _ if error.outcome_unknown() => GroupError::Unknown(sentence),
        _ => GroupError::Unavailable(sentence),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_whether_to_try_again() {
        let check = |error: Error, expect: fn(String) -> GroupError| {
            let sentence = error.to_string();
            assert_eq!(group_error(error), expect(sentence));
        };
        check(Error::MemberNotFound { id: 1 }, GroupError::NotFound);
        check(Error::UnhealthyGroup, GroupError::Refused);
        check(Error::LearnerNotReady, GroupError::Refused);
        check(Error::Unavailable { what: "busy" }, GroupError::Unavailable);
        let timeout = Error::Timeout {
            what: "a change",
            after: std::time::Duration::from_secs(1),
        };
        check(timeout, GroupError::Unknown);
    }
}
