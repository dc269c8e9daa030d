//! Opening a member: its identity, recovery, and the election of a group of one.

use std::sync::Arc;
use std::thread;

use raft::eraftpb::ConfState;
use raft::{RawNode, Storage as _};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use super::background::BackgroundTasks;
use super::core::{Core, HEARTBEAT_TICKS, LEASE_TICKS, Options, TURNS_END_TICKS, broken};
use super::dir::{DataDir, Identity};
use super::driver::{Driver, Parts};
use super::exchange::Exchange;
use super::fs::DiskHealth;
use super::intake::Intake;
use super::log::{Opening, Position, RaftLog};
use super::outlet::TransportOutlet;
use super::snapshot::{self, Loaded, Meta};
use super::stage;
use super::{CoreInbox, Files, Requests, Shared, logger};
use crate::config::{Config, Start};
use crate::error::{OpenError, StopCause};
use crate::member::Member;
use crate::mvcc::State;
use crate::transport::Transport;

/// A new group starts as if its first entry had been compacted, so that a member that joins later
/// gets a snapshot: the log does not record the initial members.
const BEGINNING: Position = Position { index: 1, term: 1 };
/// Committed entries handed to the state machine at a time.
const APPLY_BYTES: u64 = 16 << 20;
/// Entries sent to another member in one message.
const MESSAGE_BYTES: u64 = 1 << 20;
/// Unacknowledged messages in flight to another member.
const MESSAGES_INFLIGHT: usize = 256;

/// A member that is ready.
pub(crate) struct Opened {
    pub(crate) shared: Arc<Shared>,
    pub(crate) inbox: Arc<CoreInbox>,
    /// Closes when the member's thread has ended and let go of the data directory.
    pub(crate) ended: watch::Receiver<()>,
    pub(crate) health: Arc<DiskHealth>,
}

/// Starts the thread of a member, which recovers and then serves `inbox`, whose other end is `requests`.
///
/// One thread does both, and serves one member only: see [`super::background`] for why.
pub(crate) async fn open(
    config: Config,
    transport: Arc<dyn Transport>,
    requests: Requests,
    inbox: Intake,
) -> Result<Opened, OpenError> {
    let (report, opened) = oneshot::channel();
    let (ending, ended) = watch::channel(());
    let (data_dir, span) = (config.data_dir.clone(), tracing::Span::current());
    let runtime = Handle::current();
    thread::Builder::new()
        .name("raft-store".to_owned())
        .spawn(move || {
            // Dropped last, after the driver and with it the data directory.
            let _ending = ending;
            let _span = span.enter();
            match recover(&config, transport, &requests, inbox, runtime) {
                Ok((mut driver, inbox)) => {
                    let opened = Opened {
                        shared: driver.shared(),
                        inbox: Arc::new(inbox),
                        ended,
                        health: driver.health(),
                    };
                    drop(requests);
                    // Unless the caller has gone.
                    if report.send(Ok(opened)).is_ok() {
                        driver.run();
                    }
                }
                Err(error) => drop(report.send(Err(error))),
            }
        })
        .map_err(OpenError::io("starting a thread for", data_dir))?;
    opened.await.unwrap_or_else(|_| {
        Err(OpenError::Stopped(StopCause::Broken {
            what: "recovery panicked".into(),
        }))
    })
}

fn recover(
    config: &Config,
    transport: Arc<dyn Transport>,
    requests: &Requests,
    inbox: Intake,
    runtime: Handle,
) -> Result<(Driver, CoreInbox), OpenError> {
    let dir = DataDir::take(&config.data_dir)?;
    let identity = match dir.identity()? {
        Some(identity) => {
            // A replacement of this member was never committed.
            stage::abandon(dir.path()).map_err(OpenError::io("cleaning up in", dir.path()))?;
            identity
        }
        None => begin(&dir, config)?,
    };
    check_identity(&identity, config)?;
    let Recovered {
        meta,
        state,
        snapshot_bytes,
        log,
        log_bytes,
        health,
        files,
    } = read_member(&dir, &identity)?;
    if files.is_some() != config.files {
        let what = match config.files {
            true => "the directory of its files is missing",
            false => "it belongs to a store with files",
        };
        return Err(OpenError::Corrupt {
            file: dir.path().to_owned(),
            what: what.to_owned(),
        });
    }
    let reserved = health.reserve.fill();
    reserved.map_err(OpenError::io("reserving disk space in", dir.path()))?;
    let committed = log.committed();
    let sole_voter = log.conf_state().voters == [identity.member_id];
    let raft = RawNode::new(
        &raft_config(identity.member_id, meta.position.index),
        log,
        &logger::logger(),
    )
    .map_err(|error| {
        OpenError::Stopped(broken(format!(
            "Raft rejected the recovered state: {error}"
        )))
    })?;
    let metrics = health.metrics.clone();
    let shared = Arc::new(Shared {
        files: files.map(Arc::new),
        ..Shared::new(identity.cluster_id, identity.member_id, state, metrics)
    });
    let exchange = shared
        .files
        .as_ref()
        .map(|files| Exchange::start(&shared, files, requests.clone(), transport.clone(), runtime));
    let mut core = Core::new(
        raft,
        identity.cluster_id,
        shared.clone(),
        TransportOutlet::new(transport, requests.clone()),
        Options {
            history_bytes_max: config.history_bytes_max,
            history_revisions_max: config.history_revisions_max,
            tick: config.tick,
            election_timeout: config.election_timeout_min(),
            seed: rand::random(),
        },
        meta.position,
    );
    // Apply all committed entries before serving anything.
    core.process().map_err(OpenError::Stopped)?;
    if core.applied().index < committed {
        return Err(OpenError::Stopped(broken(format!(
            "entry {committed} is committed, but what was applied ends at {}",
            core.applied().index
        ))));
    }
    // The configuration may have changed since the snapshot.
    let sole_voter = sole_voter && core.log().conf_state().voters == [identity.member_id];
    if sole_voter {
        core.lead_alone().map_err(OpenError::Stopped)?;
    }
    health.reserve.set_waiting(true);
    let core_inbox = CoreInbox::new(shared, requests.clone(), dir.snapshots(), exchange);
    let driver = Driver::new(Parts {
        core,
        cluster_id: identity.cluster_id,
        member_id: identity.member_id,
        dir,
        chores: BackgroundTasks::default(),
        config: config.clone(),
        requests: requests.clone(),
        inbox,
        health,
        log_bytes,
        snapshot_bytes,
    });
    Ok((driver, core_inbox))
}

/// What a member has on its disk, checked.
pub(super) struct Recovered {
    pub(super) meta: Meta,
    pub(super) state: State,
    snapshot_bytes: u64,
    pub(super) log: RaftLog,
    log_bytes: u64,
    health: Arc<DiskHealth>,
    pub(super) files: Option<Files>,
}

/// Reads a member's snapshot and opens the log behind it, finishing the installation of a snapshot that was interrupted.
pub(super) fn read_member(dir: &DataDir, identity: &Identity) -> Result<Recovered, OpenError> {
    let (loaded, opening) = load(dir, identity)?;
    let files = Files::exist(dir.path()).then(|| {
        Files::open(
            dir.path(),
            identity.cluster_id,
            loaded.meta.position.index,
            opening == Opening::Reset,
        )
    });
    let files = files.transpose();
    let files = files.map_err(OpenError::io("opening the files in", dir.path()))?;
    let health = Arc::new(DiskHealth::new(dir.path()));
    let mut log = RaftLog::open(
        &dir.log(),
        health.clone(),
        loaded.meta.position,
        loaded.meta.conf_state.clone(),
        opening,
    )?;
    if opening == Opening::Reset
        && let Some(interrupted) = snapshot::interrupted(&dir.snapshots())?
    {
        snapshot::finish_keeping(&interrupted).map_err(OpenError::Stopped)?;
    }
    if let (Some(files), Ok(last)) = (&files, log.last_index()) {
        files.replay_until(last);
    }
    Ok(Recovered {
        log_bytes: log.check()?,
        log,
        meta: loaded.meta,
        state: loaded.state,
        snapshot_bytes: loaded.bytes,
        health,
        files,
    })
}

/// How Raft is set up, in a real member and in a simulated one.
pub(super) fn raft_config(member_id: u64, applied: u64) -> raft::Config {
    raft::Config {
        id: member_id,
        applied,
        election_tick: LEASE_TICKS,
        min_election_tick: LEASE_TICKS,
        max_election_tick: TURNS_END_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        max_size_per_msg: MESSAGE_BYTES,
        max_inflight_msgs: MESSAGES_INFLIGHT,
        max_committed_size_per_ready: APPLY_BYTES,
        check_quorum: true,
        pre_vote: true,
        ..raft::Config::default()
    }
}

fn check_identity(identity: &Identity, config: &Config) -> Result<(), OpenError> {
    let dir = config.data_dir.display();
    if identity.name != config.name {
        return Err(OpenError::Config {
            what: format!(
                "the data directory {dir} belongs to the member {:?}, not to {:?}",
                identity.name, config.name
            ),
        });
    }
    let expected = match &config.start {
        // An initialized member need not be given its initial configuration again.
        Start::Alone => None,
        Start::Group { token, members } => {
            let (cluster_id, members) = group(token, members);
            let me = members.iter().find(|member| member.name == config.name);
            // Members that joined later are not in the list that the group began with.
            me.filter(|me| me.id == identity.member_id)
                .map(|me| (cluster_id, me.id))
        }
        Start::Join {
            cluster_id,
            member_id,
            ..
        } => Some((*cluster_id, *member_id)),
    };
    if let Some((cluster_id, member_id)) = expected
        && (cluster_id, member_id) != (identity.cluster_id, identity.member_id)
    {
        return Err(OpenError::Config {
            what: format!(
                "the data directory {dir} belongs to the member {:016x} of the cluster {:016x}, not to {member_id:016x} of {cluster_id:016x}",
                identity.member_id, identity.cluster_id
            ),
        });
    }
    Ok(())
}

/// The snapshot to go on from.
fn load(dir: &DataDir, identity: &Identity) -> Result<(Loaded, Opening), OpenError> {
    let snapshots = dir.snapshots();
    let (path, opening) = match snapshot::interrupted(&snapshots)? {
        Some(path) => (Some(path), Opening::Reset),
        None => (snapshot::newest(&snapshots)?, Opening::Continue),
    };
    let Some(path) = path else {
        if identity.joining {
            return Ok((Loaded::nothing(identity.cluster_id), Opening::Continue));
        }
        return Err(OpenError::Corrupt {
            file: snapshots,
            what: "the member's snapshot is missing".to_owned(),
        });
    };
    let loaded = snapshot::read(&path)?;
    if loaded.meta.cluster_id != identity.cluster_id {
        return Err(OpenError::Corrupt {
            file: path,
            what: format!(
                "the snapshot belongs to the cluster {:016x}, this member to {:016x}",
                loaded.meta.cluster_id, identity.cluster_id
            ),
        });
    }
    Ok((loaded, opening))
}

/// Makes an empty directory a member's.
fn begin(dir: &DataDir, config: &Config) -> Result<Identity, OpenError> {
    if config.files {
        Files::create(dir.path()).map_err(OpenError::io("creating a directory in", dir.path()))?;
    }
    if let Start::Join {
        cluster_id,
        member_id,
        ..
    } = &config.start
    {
        let identity = Identity {
            cluster_id: *cluster_id,
            member_id: *member_id,
            name: config.name.clone(),
            joining: true,
        };
        dir.set_identity(&identity)?;
        return Ok(identity);
    }
    let founded = found(config, "")?;
    let mut state = State::new();
    state.begin_group(founded.members);
    snapshot::write(&dir.snapshots(), &founded.meta, &state, &false.into()).map_err(
        OpenError::io("writing a first snapshot to", dir.snapshots()),
    )?;
    // Last: a directory with this file is complete.
    dir.set_identity(&founded.identity)?;
    Ok(founded.identity)
}

/// A new group, and this member's identity in it.
pub(super) struct Founded {
    pub(super) identity: Identity,
    /// As of the beginning, with all members voting.
    pub(super) meta: Meta,
    pub(super) members: Vec<Member>,
}

/// Chooses the IDs of a new group. `origin` distinguishes groups that start with different content.
pub(super) fn found(config: &Config, origin: &str) -> Result<Founded, OpenError> {
    let (cluster_id, members) = match &config.start {
        Start::Group { token, members } => group(&format!("{token}{origin}"), members),
        Start::Alone | Start::Join { .. } => {
            let me = Member {
                id: rand::random_range(1..=u64::MAX),
                name: config.name.clone(),
                ..Member::default()
            };
            (rand::random_range(1..=u64::MAX), vec![me])
        }
    };
    let me = members.iter().find(|member| member.name == config.name);
    let member_id = me.map(|me| me.id).ok_or_else(|| OpenError::Config {
        what: format!(
            "the member {:?} is not among the initial members: {}",
            config.name,
            members
                .iter()
                .map(|member| member.name.as_str())
                .collect::<Vec<_>>()
                .join(", ")
        ),
    })?;
    Ok(Founded::new(cluster_id, member_id, &config.name, members))
}

impl Founded {
    pub(super) fn new(cluster_id: u64, member_id: u64, name: &str, members: Vec<Member>) -> Self {
        Self {
            identity: Identity {
                cluster_id,
                member_id,
                name: name.to_owned(),
                joining: false,
            },
            meta: Meta {
                cluster_id,
                position: BEGINNING,
                conf_state: ConfState {
                    voters: members.iter().map(|member| member.id).collect(),
                    ..ConfState::default()
                },
            },
            members,
        }
    }
}

/// The ids of a group and its first members: the same wherever the list is the same, in whatever order.
fn group(token: &str, members: &[(String, Vec<String>)]) -> (u64, Vec<Member>) {
    let mut all: Vec<Member> = members
        .iter()
        .map(|(name, urls)| {
            let mut peer_urls = urls.clone();
            peer_urls.sort();
            Member {
                id: digest(&[&[token.to_owned(), name.clone()], &peer_urls[..]].concat()),
                name: name.clone(),
                peer_urls,
                ..Member::default()
            }
        })
        .collect();
    all.sort_by_key(|member| member.id);
    let ids: Vec<String> = all.iter().map(|member| member.id.to_string()).collect();
    (digest(&[&[token.to_owned()], &ids[..]].concat()), all)
}

/// 64 bits of blake3 over the length-prefixed parts. Never 0, which Raft uses for no member.
fn digest(parts: &[String]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part.as_bytes());
    }
    let bytes = hasher.finalize();
    let (first, _) = bytes
        .as_bytes()
        .split_first_chunk()
        .unwrap_or((&[0; 8], &[]));
    u64::from_le_bytes(*first).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_list_makes_the_same_group() {
        let list = |names: &[&str]| -> Vec<(String, Vec<String>)> {
            names
                .iter()
                .map(|name| ((*name).to_owned(), vec![format!("http://{name}")]))
                .collect()
        };
        let one = group("t", &list(&["a", "b", "c"]));
        assert_eq!(one, group("t", &list(&["c", "a", "b"])));
        for other in [
            group("u", &list(&["a", "b", "c"])),
            group("t", &list(&["a", "b"])),
            group("t", &list(&["a", "b", "d"])),
        ] {
            assert_ne!(one.0, other.0);
        }
        assert_ne!(one.1[0].id, group("u", &list(&["a", "b", "c"])).1[0].id);
    }
}
