//! Replaces a member whose copy cannot be opened.
//!
//! The member may have forgotten votes and entries, so its ID never runs on another directory. The server asks for a new member.
//! The others remove the old one and add a learner, for which they need a quorum of their own, and so have every acknowledged
//! write. Until then the directory stays in place, because it may be the last copy.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::Duration;

use raft_store::{KeyRange, OpenError, Store};
use rustix::io::Errno;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Failure, Supervisor};
use crate::health::MemberState;
use crate::log::blocking;
use crate::membership::{self, Roster, Stage};

/// Between checks of a copy that is being received.
const COPY_CHECK: Duration = Duration::from_secs(3);

impl Failure {
    /// What is damaged, if that is the cause.
    pub(super) fn damage(&self) -> Option<String> {
        match self {
            Self::Open(OpenError::Corrupt { file, what }) => {
                Some(format!("{} is damaged: {what}", file.display()))
            }
            Self::Open(OpenError::Io { source, .. })
                if Errno::from_io_error(source) == Some(Errno::IO) =>
            {
                Some(self.to_string())
            }
            Self::Io(error) if error.kind() == ErrorKind::InvalidData => Some(self.to_string()),
            _ => None,
        }
    }
}

impl Supervisor {
    pub(super) fn report_damage(&self, damage: &str) {
        let remedy = match self.control.members().len() {
            1 => "no other server has a copy, so restore a backup",
            _ => {
                "it gets a new copy once a majority of the servers run with an intact one. If there are too few, run \
                  `euston snapshot force-new` on one that has a copy, or restore a backup"
            }
        };
        let down = (MemberState::Damaged, format!("{damage}; {remedy}"));
        if self.member.send_replace(Err(down.clone())).err().as_ref() != Some(&down) {
            tracing::error!(
                "this server cannot use its copy of the data log: {}",
                down.1
            );
        }
    }

    /// Asks for a new member, and moves the directory away if that is granted within `patience`.
    pub(super) async fn replace(&self, damage: &str, patience: Duration) {
        self.report_damage(damage);
        let deadline = Instant::now() + patience;
        let directory = self.directory.clone();
        let moved = match timeout_at(deadline, self.request_member()).await {
            Ok(Ok(())) => blocking(move || directory.set_aside_damaged()).await,
            // The control plane's store reports its own failures.
            Ok(Err(_)) | Err(_) => return sleep_until(deadline).await,
        };
        match moved {
            Ok(()) => tracing::warn!(
                "fetching a new copy of the data log; the damaged one stays in {} until that is complete",
                self.directory.damaged().display()
            ),
            Err(error) => {
                tracing::error!(%error, "cannot move the damaged copy of the data log away");
                sleep_until(deadline).await;
            }
        }
    }

    /// Returns when this server has been assigned a member that has never run.
    async fn request_member(&self) -> Result<(), raft_store::Error> {
        loop {
            let mut changes = self
                .control
                .watch(KeyRange::prefix(membership::PREFIX), 0)?;
            let roster = Roster::current(&self.control).await?;
            let (me, seat) = (roster.me.server, roster.seat(roster.me.server));
            let may_ask = match seat.stage() {
                Stage::Assigned => return Ok(()),
                Stage::Requested => false,
                Stage::Started => true,
                Stage::Unused => roster.group().is_some_and(|group| group.adopter != me),
            };
            if may_ask && roster.servers.len() > 1 {
                self.control
                    .txn(roster.set_seat(me, Stage::Requested, seat.group_id, seat.member_id))
                    .await?;
            }
            drop(changes.next().await);
        }
    }

    /// Accompanies a member that receives a copy, and then deletes the damaged one.
    pub(super) async fn complete_replacement(&self, store: &Store) -> Infallible {
        let (id, damaged) = (store.status().member_id, self.directory.damaged());
        let votes = || {
            store
                .members()
                .iter()
                .any(|one| one.id == id && !one.learner)
        };
        let (has_joined, has_data) = (!votes(), || store.status().applied_index > 0);
        while !votes() {
            sleep(COPY_CHECK).await;
            if !has_data() {
                // The control plane's leader dispatches events, which needs a copy.
                self.control.hand_over().await;
            }
        }
        // Otherwise the damaged copy may have data that the group lacks.
        if has_joined && store.files().is_ok_and(|files| files.damaged().is_empty()) {
            let _ = blocking(move || std::fs::remove_dir_all(damaged)).await;
        }
        let directory = self.directory.clone();
        if let Ok(kept) = blocking(move || directory.keep_as_old(&directory.damaged())).await {
            tracing::warn!(
                "a damaged copy of the data log was moved to {}; delete it if no database is damaged",
                kept.display()
            );
        }
        std::future::pending().await
    }
}
