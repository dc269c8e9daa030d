//! This server's health, damage and metrics.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use euston_data::Error;
use raft_store::{Backup, DiskSpace, Store};

use super::{Service, summaries};
use crate::health::{Damage, Health, MemberHealth, MemberState, Subject};
use crate::log::{self, file_error, store_error};
use crate::membership::{Roster, plan};
use crate::{damage, scrub, space};

impl Service {
    /// The state of this server's copy; `None` if the cluster has no data log. Needs no quorum.
    pub fn health(&self) -> Option<Health> {
        if !self.is_created() {
            return None;
        }
        let (member, scrub) = (
            self.0.member.borrow().clone(),
            *self.0.scrub.progress.borrow(),
        );
        let store = match member {
            Ok(store) => store,
            Err((state, reason)) => {
                return Some(Health {
                    state,
                    reason,
                    scrub,
                    ..Health::default()
                });
            }
        };
        let (status, mut voters) = (store.status(), store.members());
        voters.retain(|member| !member.learner);
        let (state, reason) = match voters.iter().any(|voter| voter.id == status.member_id) {
            true => (MemberState::Voter, ""),
            false if self.0.free_bytes.load(Ordering::Relaxed) == 0 => (
                MemberState::Joining,
                "it has no space for a copy; free disk space, for example by deleting data-log.damaged or data-log.old",
            ),
            false => (
                MemberState::Joining,
                "it is receiving a copy from the other servers",
            ),
        };
        Some(Health {
            state,
            reason: reason.to_owned(),
            has_leader: status.leader.is_some(),
            voters: voters.len(),
            revision: status.revision,
            applied_index: status.applied_index,
            members: self.member_health(&store).unwrap_or_default(),
            damage: self.damage(&store),
            history_off: self.outdated_for_history(false),
            is_history_shortened: self.0.shortened.is_recent(),
            scrub,
        })
    }

    fn member_health(&self, store: &Store) -> Option<Vec<MemberHealth>> {
        let roster = Roster::local(self.0.control.as_ref()?).ok()?;
        let (members, statuses) = (store.members(), store.member_statuses());
        let describe = |server| {
            let id = plan::member_of(&roster, &members, server)?;
            let status = statuses.iter().find(|status| status.id == id);
            Some(MemberHealth {
                server,
                is_voter: members.iter().any(|one| one.id == id && !one.learner),
                is_leader: store.leader() == Some(id),
                is_reachable: status.is_some_and(|status| status.reachable),
                is_full: space::is_marked_full(store, id)
                    || status.is_some_and(|status| status.space != DiskSpace::Available),
                lag: status.and_then(|status| status.lag),
            })
        };
        Some(
            roster
                .servers
                .iter()
                .filter_map(|server| describe(server.id))
                .collect(),
        )
    }

    fn damage(&self, store: &Store) -> Vec<Damage> {
        let mut known = self
            .0
            .subjects
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        damage::list(store, &mut known)
    }

    /// Reads this server's whole copy at full speed, repairs it, and returns the damage that remains.
    ///
    /// # Errors
    /// A transient error.
    pub async fn verify(&self) -> Result<Vec<Damage>, Error> {
        let Some(store) = self.store_if_created().await? else {
            return Ok(Vec::new());
        };
        log::barrier(&store).await?;
        scrub::check_log(&store).await.map_err(file_error)?;
        scrub::check_all(store.files().map_err(file_error)?)
            .await
            .map_err(file_error)?;
        let damage = self.damage(&store);
        // A member that has stopped lists none.
        store.files().map(|_| damage).map_err(file_error)
    }

    /// Identifies the damaged files before a backup, during which they may be removed.
    pub(super) fn remember_damage(&self, store: &Store) -> Result<(), Error> {
        let files = damage::files(store).into_keys().collect();
        let subjects = damage::subjects(&|range| store.read_local(range), files);
        let remembered = self.0.subjects_at_backup.lock();
        *remembered.unwrap_or_else(PoisonError::into_inner) = subjects.map_err(store_error)?;
        Ok(())
    }

    /// The data that is damaged in a [`Service::backup`] which has been read to its end.
    ///
    /// # Errors
    /// If there is such data and it cannot be identified. Another backup may succeed.
    pub fn damaged_in(&self, backup: &Backup) -> Result<BTreeSet<Subject>, Error> {
        let files: BTreeSet<_> = backup.damaged_files().iter().copied().collect();
        if files.is_empty() {
            return Ok(BTreeSet::new());
        }
        let changed = || Error::Unavailable("damaged data was replaced during the backup".into());
        let store = self.running().ok_or_else(changed)?;
        let mut subjects =
            damage::subjects(&|range| store.read_local(range), files).map_err(store_error)?;
        let mut removed = BTreeSet::from_iter(subjects.keys().copied());
        for (file, _) in store.files().map_err(file_error)?.sizes() {
            removed.remove(&file);
        }
        let remembered = self.0.subjects_at_backup.lock();
        let remembered = remembered.unwrap_or_else(PoisonError::into_inner);
        for file in removed {
            subjects.insert(file, remembered.get(&file).ok_or_else(changed)?.clone());
        }
        Ok(subjects.into_values().flatten().collect())
    }

    /// This server's metrics in Prometheus' text format; none before the log is created.
    pub fn metrics(&self) -> String {
        if !self.is_created() {
            return String::new();
        }
        let store = self.running();
        let members = store.iter().flat_map(Store::members);
        let voters = members.filter(|member| !member.learner).count();
        let damaged = store.as_ref().map(damage::files).unwrap_or_default();
        let files = store.as_ref().and_then(|store| store.files().ok());
        let (repaired, received) = files.map_or((0, 0), |files| files.repair_bytes());
        let completed = self.0.scrub.progress.borrow().completed_at;
        let completed = completed.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        let all = store.and_then(|store| log::read_local(&store, summaries).ok());
        let all = all.unwrap_or_default();
        let series = [
            (
                "euston_data_log_has_leader",
                "Whether this server's member of the data log runs and knows a leader.",
                self.has_leader().into(),
            ),
            (
                "euston_data_log_voters",
                "Voting members of the data log.",
                voters as u64,
            ),
            (
                "euston_data_log_databases",
                "SQLite databases and blob stores.",
                all.len() as u64,
            ),
            (
                "euston_data_log_size_bytes",
                "Size of all databases and blobs.",
                all.iter().map(|summary| summary.size).sum(),
            ),
            (
                "euston_data_log_free_bytes",
                "Disk space that data may still use on this server.",
                self.0.free_bytes.load(Ordering::Relaxed),
            ),
            (
                "euston_data_log_damaged_files",
                "Files on this server with damage that is not repaired.",
                damaged.len() as u64,
            ),
            (
                "euston_data_log_lost_files",
                "Damaged files of which no server has an intact copy.",
                damaged.values().filter(|is_lost| **is_lost).count() as u64,
            ),
            (
                "euston_data_log_repaired_bytes_total",
                "Damaged blocks that this server has replaced.",
                repaired,
            ),
            (
                "euston_data_log_repair_received_bytes_total",
                "What other servers have sent for the repair of blocks.",
                received,
            ),
            (
                "euston_data_log_scrubbed_bytes_total",
                "What this server has checked in the background.",
                self.0.scrub.scrubbed_bytes.load(Ordering::Relaxed),
            ),
            (
                "euston_data_log_scrub_completed_timestamp_seconds",
                "When this server last finished checking all files; 0 if it has not.",
                completed.unwrap_or_default().as_secs(),
            ),
        ];
        self.0.metrics.encode(&series).unwrap_or_default()
    }
}
