//! Offline operations on snapshots and data directories: inspecting a snapshot, starting a new
//! group from one, and starting a new group from a single surviving member.
//!
//! All functions block while they read or write the whole store.

#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};
use raft::{GetEntriesContext, Storage as _};

use super::core::broken;
use super::dir::{DataDir, Identity};
use super::files::{Replayed, changes};
use super::snapshot::{self, Loaded, SnapshotFormat};
use super::stage::{self, Steps};
use super::start::{Founded, Recovered, found, read_member};
use super::{Files, change};
use crate::command::Command;
use crate::config::{Config, Start};
use crate::error::OpenError;
use crate::file::FileId;
use crate::kv::{KeyRange, Revision};
use crate::machine::Machine;
use crate::member::{Alarm, Member};
use crate::mvcc::{Outcome, State, StateHash};
use crate::txn::{RangeRequest, Txn};

/// Bytes of log entries in memory at a time while they are replayed.
const REPLAY_BYTES: u64 = 8 << 20;

/// The default number of revisions for [`restore`] to skip: more than a group can have written
/// since its backup.
pub const SKIPPED_REVISIONS: u64 = 1_000_000_000;

/// A random number of revisions to skip, from [`SKIPPED_REVISIONS`] to twice that. Two groups that begin with the same
/// data then use different revisions, so that a client of the first cannot resume a watch at the second.
pub fn revisions_to_skip() -> u64 {
    rand::random_range(SKIPPED_REVISIONS..2 * SKIPPED_REVISIONS)
}

/// What is in a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// The file's format.
    pub format: SnapshotFormat,
    /// Its size.
    pub bytes: u64,
    /// A hash of its content: two files with the same hash hold the same.
    pub content_hash: [u8; 32],
    /// The group that it was taken of; 0 for one in etcd's format, which does not say.
    pub cluster_id: u64,
    /// The newest revision in it.
    pub revision: Revision,
    /// Its compaction point.
    pub compacted: Revision,
    /// How many keys it has at its newest revision.
    pub keys: usize,
    /// How many leases it has.
    pub leases: usize,
    /// What [`crate::Store::hash`] says of the newest revision.
    pub hash: StateHash,
    /// The members of the group; unknown for etcd's format. A restored group has new members.
    pub members: Vec<Member>,
    /// The alarms that were on.
    pub alarms: Vec<(u64, Alarm)>,
}

/// A group that has just begun, from the point of view of one of its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewGroup {
    /// The group.
    pub cluster_id: u64,
    /// This member.
    pub member_id: u64,
    /// All its members.
    pub members: Vec<Member>,
    /// The revision that it begins with.
    pub revision: Revision,
    /// How many entries of the log it has kept that this member did not know to be committed.
    pub uncommitted: u64,
}

/// Reads a snapshot as [`crate::Store::backup`] wrote it, or a member's own, or as `etcdctl snapshot save` saved it, of this store or of
/// etcd, and checks all of it: every checksum, the hash at its end, and that its content makes a store.
///
/// # Errors
/// [`OpenError::Corrupt`] for one that is damaged or cut off, [`OpenError::UnknownFormat`], [`OpenError::Io`].
pub fn snapshot_status(path: &Path) -> Result<SnapshotStatus, OpenError> {
    let Loaded {
        meta,
        state,
        bytes,
        format,
        hash: content_hash,
    } = snapshot::read_backup(path)?;
    // The newest revision can always be read, so neither of these fails.
    let unreadable = |error: crate::Error| OpenError::Corrupt {
        file: path.to_owned(),
        what: error.to_string(),
    };
    let count = RangeRequest {
        count_only: true,
        ..RangeRequest::new(KeyRange::all())
    };
    Ok(SnapshotStatus {
        format,
        bytes,
        content_hash,
        cluster_id: meta.cluster_id,
        revision: state.revision(),
        compacted: state.compacted(),
        keys: state.range(&count).map_err(unreadable)?.count,
        leases: state.leases().count(),
        hash: state.hash(0).map_err(unreadable)?,
        members: state.members(),
        alarms: state.alarms(),
    })
}

/// Restores a snapshot into the empty directory `config.data_dir`, as a member of a new group.
/// `config.start` defines the group: [`Start::Alone`], or [`Start::Group`], whose members each get
/// the same snapshot, member list and `skip_revisions`, and so derive the same ids. The ids depend
/// on the token and the snapshot's content. Use a new token for every restore, so that a member
/// left from an earlier one cannot take part.
///
/// Keys, revisions, history and leases come from the snapshot; members and alarms do not. With
/// `skip_revisions`, which should exceed what the old group can have written since the snapshot,
/// the new group starts that many revisions later, with all history compacted. Clients that saw
/// later writes must then list again, and never see one revision with two contents. (etcd's
/// `--bump-revision` with `--mark-compacted`.)
///
/// After an interruption, the directory is either effectively empty or restored. Open the member
/// with the same `config`.
///
/// # Errors
/// Those of [`snapshot_status`], and [`OpenError::Config`] for a directory that is not empty, or a
/// start that is not a new group's.
pub fn restore(
    snapshot: &Path,
    config: &Config,
    skip_revisions: u64,
) -> Result<NewGroup, OpenError> {
    restore_in_steps(snapshot, config, skip_revisions, &stage::uninterrupted)
}

fn restore_in_steps(
    snapshot: &Path,
    config: &Config,
    skip_revisions: u64,
    steps: Steps<'_>,
) -> Result<NewGroup, OpenError> {
    let refuse = |what: String| Err(OpenError::Config { what });
    config.check()?;
    if let Start::Join { .. } = config.start {
        return refuse(
            "restoring a snapshot creates a new cluster, so the restored member cannot join an existing one"
                .to_owned(),
        );
    }
    // Before anything is created in a directory that was given by mistake.
    check_unused(&config.data_dir)?;
    let loaded = snapshot::read_backup(snapshot)?;
    let dir = DataDir::take(&config.data_dir)?;
    // Check again now that the directory is locked.
    check_unused(&config.data_dir)?;

    let mut state = loaded.state;
    skip(&mut state, skip_revisions, snapshot)?;
    let hash = hex::encode(loaded.hash);
    let founded = found(config, &format!(" from {hash}+{skip_revisions}"))?;
    begin(&dir, founded, state, 0, steps)
}

/// As [`restore`], for the backup of a store with [`Config::files`], and into a group of one. After an error or an
/// interruption, remove the directory.
///
/// # Errors
/// As there.
pub fn restore_with_files(mut backup: impl Read, config: &Config) -> Result<NewGroup, OpenError> {
    config.check()?;
    check_unused(&config.data_dir)?;
    let dir = DataDir::take(&config.data_dir)?;
    let keys = dir.snapshots().join("incoming.received");
    let mut unpack = || -> io::Result<()> {
        let (mut files, mut out) = (Files::restore(dir.path())?, File::create(&keys)?);
        let mut chunk = vec![0; 1 << 20];
        loop {
            match backup.read(&mut chunk)? {
                0 => return files.finish(),
                read => out.write_all(files.write(&chunk[..read])?)?,
            }
        }
    };
    unpack().map_err(OpenError::io("restoring files into", dir.path()))?;
    let state = snapshot::read(&keys)?.state;
    fs::remove_file(&keys).map_err(OpenError::io("removing", &keys))?;
    begin(&dir, found(config, "")?, state, 0, &stage::uninterrupted)
}

/// Recovers from a permanent loss of quorum: turns a member's data into a new group with only this
/// member, which others then join as new members. (etcd's `--force-new-cluster`.)
///
/// The member keeps its whole log, including entries that it does not know to be committed, because
/// they may have been acknowledged. (etcd drops them.) Writes that only the lost members had are
/// lost. The group and the member get new ids, so returning members of the old group are rejected
/// and their directories are useless. Copy the directory first if you may need to undo this.
///
/// After an interruption, the directory is either unchanged or the new group's.
///
/// # Errors
/// [`OpenError::Config`] for a directory without a member, or with one that has no data yet; all
/// those of opening a member.
pub fn force_new_group(data_dir: &Path) -> Result<NewGroup, OpenError> {
    force_in_steps(data_dir, 0, |_, _| Txn::default(), &stage::uninterrupted)
}

/// As [`force_new_group`], for a group that has had clients: `skip_revisions` is that of [`restore`]. `record` gets the
/// ids of the old and the new group, and returns a transaction that becomes part of the new group's first state.
///
/// # Errors
/// As there.
pub fn force_new_group_with(
    data_dir: &Path,
    skip_revisions: u64,
    record: fn(u64, u64) -> Txn,
) -> Result<NewGroup, OpenError> {
    force_in_steps(data_dir, skip_revisions, record, &stage::uninterrupted)
}

/// The keys that [`force_new_group`] would keep, and the files that would be damaged. The member stays in its group.
///
/// # Errors
/// As there.
pub fn check_member(data_dir: &Path) -> Result<(Machine, Vec<FileId>), OpenError> {
    let mut replayed = Replayed::default();
    let member = replay_log(data_dir, &mut |_, _, command, outcome| {
        changes(command, outcome)
            .iter()
            .for_each(|op| replayed.add(op));
        Ok(())
    })?;
    let damaged = member
        .files
        .map(|files| files.damaged_after(&replayed))
        .transpose();
    let damaged = damaged.map_err(OpenError::io("checking the files in", data_dir))?;
    Ok((Machine(member.state), damaged.unwrap_or_default()))
}

/// A member with its whole log applied.
struct Survivor {
    dir: DataDir,
    identity: Identity,
    state: State,
    files: Option<Files>,
    uncommitted: u64,
}

/// Gets each command of a member with files, with its index and outcome.
type OnCommand<'a> = &'a mut dyn FnMut(&Files, u64, &Command, &Outcome) -> io::Result<()>;

fn replay_log(data_dir: &Path, on_command: OnCommand<'_>) -> Result<Survivor, OpenError> {
    let nobody = || OpenError::Config {
        what: format!(
            "{} is not a member's data directory, so no cluster can be recovered from it",
            data_dir.display()
        ),
    };
    if !data_dir.is_dir() {
        return Err(nobody());
    }
    let dir = DataDir::take(data_dir)?;
    let identity = dir.identity()?.ok_or_else(nobody)?;
    let Recovered {
        meta,
        mut state,
        log,
        files,
        ..
    } = read_member(&dir, &identity)?;
    let unreadable = |error: raft::Error| OpenError::Corrupt {
        file: dir.log(),
        what: error.to_string(),
    };
    let last = log.last_index().map_err(unreadable)?;
    if last == 0 {
        return Err(OpenError::Config {
            what: format!(
                "the member {:?} in {} joined a cluster and has not received any data from it yet",
                identity.name,
                data_dir.display()
            ),
        });
    }
    let mut next = meta.position.index + 1;
    while next <= last {
        let entries = log
            .entries(
                next,
                last + 1,
                REPLAY_BYTES,
                GetEntriesContext::empty(false),
            )
            .map_err(unreadable)?;
        for entry in &entries {
            replay_with_files(&mut state, files.as_ref(), entry, on_command).map_err(|what| {
                OpenError::Corrupt {
                    file: dir.log(),
                    what: format!("entry {}: {what}", entry.index),
                }
            })?;
        }
        next = entries
            .last()
            .map(|entry| entry.index + 1)
            .ok_or_else(|| OpenError::Stopped(broken(format!("entry {next} is not in the log"))))?;
    }
    let uncommitted = last - log.committed().min(last);
    Ok(Survivor {
        dir,
        identity,
        state,
        files,
        uncommitted,
    })
}

fn force_in_steps(
    data_dir: &Path,
    skip_revisions: u64,
    record: fn(u64, u64) -> Txn,
    steps: Steps<'_>,
) -> Result<NewGroup, OpenError> {
    let Survivor {
        dir,
        identity,
        mut state,
        files,
        uncommitted,
    } = replay_log(data_dir, &mut |files, index, command, outcome| {
        files.lock().apply_command(index, command, outcome)
    })?;
    if let Some(files) = files {
        let synced = files
            .restore_sizes()
            .and_then(|()| files.sync(0, &false.into()));
        synced.map_err(OpenError::io("replaying the log in", data_dir))?;
    }

    let founded = sole(&identity, &state);
    let recorded = state.apply(&record(identity.cluster_id, founded.identity.cluster_id));
    recorded.map_err(|error| OpenError::Config {
        what: format!("cannot record the new cluster: {error}"),
    })?;
    skip(&mut state, skip_revisions, data_dir)?;
    begin(&dir, founded, state, uncommitted, steps)
}

/// Continues `by` revisions later. The state was read from `source`.
fn skip(state: &mut State, by: u64, source: &Path) -> Result<(), OpenError> {
    if by == 0 {
        return Ok(());
    }
    state.skip_revisions(by).map_err(|room| OpenError::Config {
        what: format!(
            "{} is at revision {}, from which at most {room} can be skipped, not {by}",
            source.display(),
            state.revision()
        ),
    })
}

/// A new group whose only member succeeds this one.
fn sole(identity: &Identity, state: &State) -> Founded {
    let me = Member {
        id: rand::random_range(1..=u64::MAX),
        learner: false,
        ..state
            .member(identity.member_id)
            .cloned()
            .unwrap_or_default()
    };
    let me = Member {
        name: identity.name.clone(),
        ..me
    };
    let cluster_id = rand::random_range(1..=u64::MAX);
    Founded::new(cluster_id, me.id, &identity.name, vec![me])
}

/// Applies an entry as a member does, committed or not.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn replay(state: &mut State, entry: &Entry) -> Result<(), String> {
    replay_with_files(state, None, entry, &mut |_, _, _, _| Ok(()))
}

fn replay_with_files(
    state: &mut State,
    files: Option<&Files>,
    entry: &Entry,
    on_command: OnCommand<'_>,
) -> Result<(), String> {
    if entry.data.is_empty() {
        return Ok(());
    }
    if entry.get_entry_type() == EntryType::EntryNormal {
        let command = Command::decode(&entry.data).map_err(|error| error.to_string())?;
        let outcome = state.apply_command(&command);
        if let Some(files) = files {
            let applied = on_command(files, entry.index, &command, &outcome);
            applied.map_err(|error| format!("writing its files: {error}"))?;
        }
    } else {
        let change =
            ConfChangeV2::parse_from_bytes(&entry.data).map_err(|error| error.to_string())?;
        // A change that is no longer valid has no effect, as on a running member.
        drop(change::apply(state, &change)?);
    }
    Ok(())
}

/// Writes a new group's initial state to a directory.
fn begin(
    dir: &DataDir,
    founded: Founded,
    mut state: State,
    uncommitted: u64,
    steps: Steps<'_>,
) -> Result<NewGroup, OpenError> {
    state.begin_group(founded.members.clone());
    stage::replace(dir, &founded.identity, &founded.meta, &state, steps)?;
    Ok(NewGroup {
        cluster_id: founded.identity.cluster_id,
        member_id: founded.identity.member_id,
        members: founded.members,
        revision: state.revision(),
        uncommitted,
    })
}

fn check_unused(data_dir: &Path) -> Result<(), OpenError> {
    match DataDir::occupied_by(data_dir)? {
        None => Ok(()),
        Some(found) => Err(OpenError::Config {
            what: format!(
                "the directory {} is not empty, it has {}: restore into an empty or new directory",
                data_dir.display(),
                found.display()
            ),
        }),
    }
}
