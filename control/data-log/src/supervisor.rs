//! Runs this server's member of the data log, once the cluster has one. A failure of the member does not stop the server.

mod replacement;

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use euston_data::log::CHUNK_BYTES;
use raft_store::{KeyRange, OpenError, Start, StopCause, Store, Txn};
use raft_store_peer::{PeerError, PeerNetwork, SharedPort};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::decide::removal;
use crate::directory::{Directory, Identity};
use crate::health::MemberState;
use crate::history::disk::{Kept, Shortened};
use crate::log::{self, blocking};
use crate::membership::plan::{self, Change, Step};
use crate::membership::{self, Group, Roster, Stage};
use crate::scrub::{self, Scrub};
use crate::{inbox, space};

/// Between checks of the membership, the disk and expired files.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the removal of history may delay the report of a full disk.
const RECLAIM_MAX: Duration = Duration::from_secs(2);
/// A large file's blocks are freed in the background.
const RECLAIM_PAUSE: Duration = Duration::from_millis(50);
/// Between attempts to become a voter.
const PROMOTION_RETRY: Duration = Duration::from_millis(50);
/// The pause after a failure doubles up to this.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Twice the control plane's default, because applying a commit can wait for the disk.
const ELECTION_TICKS: u32 = 16;

/// What a server provides for its member.
pub struct Config {
    /// The control plane's store, whose timing the data log uses too.
    pub control: Store,
    /// The server's data directory.
    pub data_dir: PathBuf,
    /// The peer port; `None` in a cluster that never has a second server.
    pub port: Option<SharedPort>,
}

/// The member, or why it is not running.
pub(crate) type Member = Result<Store, (MemberState, String)>;

/// See the module.
pub struct Supervisor {
    pub(crate) control: Store,
    pub(crate) member: watch::Sender<Member>,
    /// See [`space::free_bytes`]. It includes what history takes.
    pub(crate) free_bytes: Arc<AtomicU64>,
    pub(crate) scrub: Arc<Scrub>,
    pub(crate) shortened: Arc<Shortened>,
    directory: Directory,
    port: Option<SharedPort>,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Store(#[from] raft_store::Error),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Stopped(#[from] StopCause),
    #[error(transparent)]
    Network(#[from] PeerError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn starting() -> Member {
    Err((
        MemberState::Starting,
        "it is starting or joining".to_owned(),
    ))
}

impl Supervisor {
    /// Nothing runs before [`Supervisor::run`].
    ///
    /// A directory from a backup or an earlier cluster is claimed at once, so that no call creates an empty log meanwhile.
    pub async fn new(config: Config) -> Self {
        let supervisor = Self {
            control: config.control,
            member: watch::Sender::new(starting()),
            free_bytes: Arc::default(),
            scrub: Arc::default(),
            shortened: Arc::default(),
            directory: Directory::in_data_dir(&config.data_dir),
            port: config.port,
        };
        if let Err(error) = supervisor.claim_if_needed().await {
            tracing::warn!(%error, "cannot check the data log's directory");
        }
        supervisor
    }

    async fn claim_if_needed(&self) -> Result<(), Failure> {
        let (roster, identity) = (Roster::local(&self.control)?, self.identity().await?);
        if let Step::Claim = plan::next_step(&roster, identity.as_ref()) {
            self.claim(&roster).await?;
        }
        Ok(())
    }

    async fn claim(&self, roster: &Roster) -> Result<(), raft_store::Error> {
        let group = Group {
            adopter: roster.me.server,
            ..Group::default()
        };
        self.control.txn(roster.set_group(group)).await.map(drop)
    }

    /// Runs until `stop` is cancelled, and then stops the member. It also scrubs the control plane's store.
    pub async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = Box::pin(self.keep_running(stop)) => {}
            never = Box::pin(scrub::check_log_periodically(&self.control, false)) => match never {},
        }
    }

    async fn keep_running(&self, stop: CancellationToken) {
        let mut backoff = euston_retry::Backoff::exact(INTERVAL, RETRY_MAX);
        while !stop.is_cancelled() {
            let error = match Box::pin(self.run_once(&stop)).await {
                Ok(()) => continue,
                Err(error) => error,
            };
            if let Failure::Store(_) = error {
                tracing::debug!(%error, "the data log waits for the control plane's store");
                stop.run_until_cancelled(sleep(INTERVAL)).await;
                continue;
            }
            let pause = backoff.next_delay();
            if let Some(damage) = error.damage() {
                stop.run_until_cancelled(Box::pin(self.replace(&damage, pause)))
                    .await;
                continue;
            }
            tracing::error!(%error, "this server's member of the data log failed; retrying in {pause:?}");
            self.member
                .send_replace(Err((MemberState::Failed, error.to_string())))
                .ok();
            stop.run_until_cancelled(sleep(pause)).await;
        }
    }

    async fn run_once(&self, stop: &CancellationToken) -> Result<(), Failure> {
        let Some(prepared) = stop.run_until_cancelled(Box::pin(self.prepare())).await else {
            return Ok(());
        };
        let config = prepared?;
        let network = self.port.as_ref().map(SharedPort::network);
        let store = match &network {
            Some(network) => Store::open_in_group(config, network.transport()).await?,
            None => Store::open(config).await?,
        };
        let serve = Box::pin(self.serve(&store, network.as_ref()));
        let ended = stop.run_until_cancelled(serve).await;
        self.member.send_replace(starting()).ok();
        store.hand_over().await;
        store.shutdown().await;
        if let Some(network) = network {
            network.shutdown().await;
        }
        match ended {
            Some(Failure::Stopped(StopCause::Removed | StopCause::LostLog { .. })) => {
                // The server itself is probably being removed, and then keeps its files.
                if stop.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
                    self.give_up_copy().await?;
                }
                Ok(())
            }
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }

    /// The identity of a directory that has a member.
    async fn identity(&self) -> io::Result<Option<Identity>> {
        let directory = self.directory.clone();
        blocking(move || Ok(directory.identity()?.filter(|_| directory.is_begun()))).await
    }

    /// Makes room for a new copy from the other servers. Without any, this copy may be the last one, and stays.
    async fn give_up_copy(&self) -> io::Result<()> {
        let me = self.control.status().member_id;
        if self.control.members().iter().all(|server| server.id == me) {
            return Err(io::Error::other(format!(
                "{} is not the copy that this server's store expects, and no other server has one. Put the right \
                 directory there; or to continue with this one, stop the server and run `euston snapshot force-new`",
                self.directory.path().display()
            )));
        }
        self.set_aside().await
    }

    async fn set_aside(&self) -> io::Result<()> {
        let directory = self.directory.clone();
        let moved = blocking(move || directory.set_aside()).await.map_err(|error| {
        io::Error::other(format!(
            "{} is no longer part of the cluster, and cannot be renamed ({error}); move its content elsewhere",
            self.directory.path().display()
        ))
    })?;
        tracing::warn!(
            "this server's copy of the data log is no longer part of the cluster; it was moved to {}. Keep it until \
             you have checked that the cluster has all its databases",
            moved.display()
        );
        Ok(())
    }

    /// Waits until there is a member to open, and returns its configuration.
    async fn prepare(&self) -> Result<raft_store::Config, Failure> {
        loop {
            let mut changes = self
                .control
                .watch(KeyRange::prefix(membership::PREFIX), 0)?;
            let identity = self.identity().await?;
            let roster = Roster::current(&self.control).await?;
            let (me, directory) = (roster.me, self.directory.clone());
            let seat = roster.seat(me.server);
            let is_missing =
                identity.is_none() && seat.stage() == Stage::Requested && seat.member_id != 0;
            if is_missing {
                self.report_damage(&format!(
                    "{} is missing or incomplete (if it was only unmounted or moved, put it back)",
                    directory.path().display()
                ));
            }
            match plan::next_step(&roster, identity.as_ref()) {
                // The directory may come back.
                Step::Wait if is_missing => drop(timeout(INTERVAL, changes.next()).await),
                Step::Wait => drop(changes.next().await),
                Step::SetStage(stage) => {
                    let txn = roster.set_seat(me.server, stage, seat.group_id, seat.member_id);
                    self.control.txn(txn).await?;
                }
                Step::Claim => self.claim(&roster).await?,
                Step::SetAside => self.give_up_copy().await?,
                Step::Adopt => {
                    let name = identity.map(|identity| identity.name).unwrap_or_default();
                    let adopt = move || match directory.force_new().map_err(io::Error::other)? {
                        Some(_) => directory
                            .set_identity(&Identity { of: me, name })
                            .map(|()| true),
                        None => Ok(false),
                    };
                    if !blocking(adopt).await? {
                        self.set_aside().await?;
                    }
                }
                Step::Open(start) => {
                    if let Some(identity) = identity {
                        return Ok(self.store_config(identity.name, start));
                    }
                    let name = membership::member_name(me.server);
                    let config = self.store_config(name.clone(), start);
                    blocking(move || directory.set_identity(&Identity { of: me, name })).await?;
                    return Ok(config);
                }
            }
        }
    }

    fn store_config(&self, name: String, start: Start) -> raft_store::Config {
        let control = self.control.config();
        let election_timeout = control.tick * ELECTION_TICKS;
        raft_store::Config {
            start,
            files: true,
            // Four heartbeats per election timeout, as in the control plane.
            tick: 2 * control.tick,
            snapshot_log_bytes: control.snapshot_log_bytes,
            election_timeout: control.election_timeout.max(Some(election_timeout)),
            // A commit, and what it overwrites.
            request_bytes_max: 3 * CHUNK_BYTES,
            // Nothing reads old revisions.
            history_revisions_max: 4096,
            history_bytes_max: 8 << 20,
            log_entries_kept: 64,
            // See `space`.
            db_bytes_max: 0,
            ..raft_store::Config::new(name, self.directory.store())
        }
    }

    /// Serves until the member stops or is replaced.
    async fn serve(&self, store: &Store, network: Option<&PeerNetwork>) -> Failure {
        if let Err(failure) = self.take_seat(store).await {
            return failure;
        }
        let inbox = inbox::within_free_space(store.inbox(), self.directory.store());
        if let Some(Err(error)) = network.map(|network| network.serve(inbox)) {
            return error.into();
        }
        if let (Some((free, _)), _) = self.measure_disk().await {
            self.free_bytes.store(free.bytes, Ordering::Relaxed);
        }
        let before = self.member.send_replace(Ok(store.clone()));
        let has_failed = matches!(before, Err((MemberState::Failed, _)));
        tokio::select! {
            cause = store.stopped() => cause.into(),
            failure = self.follow_servers(store) => failure,
            failure = self.maintain(store) => failure,
            Err(error) = Box::pin(self.keep_intact(store, has_failed)) => error.into(),
            never = Box::pin(self.complete_replacement(store)) => match never {},
        }
    }

    /// If the member `has_failed` before this start, it may have read a damaged part of its log.
    async fn keep_intact(&self, store: &Store, has_failed: bool) -> io::Result<Infallible> {
        scrub::caught_up(store).await;
        let files = store.files()?;
        tokio::select! {
            never = self.scrub.run(files, self.directory.scrub_cursor()) => Ok(never),
            never = scrub::repair(files) => Ok(never),
            never = scrub::check_log_periodically(store, has_failed) => Ok(never),
        }
    }

    /// Records that the member has started, before it can vote.
    async fn take_seat(&self, store: &Store) -> Result<(), Failure> {
        let status = store.status();
        loop {
            let roster = Roster::local(&self.control)?;
            let (me, seat) = (roster.me.server, roster.seat(roster.me.server));
            match seat.stage() {
                Stage::Started if seat.member_id == status.member_id => return Ok(()),
                // `Requested` if the directory was damaged or missing, and is usable again.
                Stage::Assigned | Stage::Requested if seat.member_id == status.member_id => {}
                Stage::Unused => {}
                _ => return Err(StopCause::Removed.into()),
            }
            let txn = roster.set_seat(me, Stage::Started, status.cluster_id, status.member_id);
            self.control.txn(txn).await?;
        }
    }

    /// Keeps this member's entry current, and on the leader those of all servers.
    async fn follow_servers(&self, store: &Store) -> Failure {
        loop {
            let changes = self.control.watch(KeyRange::prefix(membership::PREFIX), 0);
            let (mut changes, roster) = match (changes, Roster::local(&self.control)) {
                (Ok(changes), Ok(roster)) => (changes, roster),
                (Err(error), _) | (_, Err(error)) => return error.into(),
            };
            if roster.seat(roster.me.server).member_id != store.status().member_id {
                return StopCause::Removed.into();
            }
            let pause = match self.change_members(store, &roster).await {
                Ok(false) => INTERVAL,
                Ok(true) => PROMOTION_RETRY,
                Err(error) => {
                    tracing::debug!(%error, "cannot change the data log's members yet");
                    INTERVAL / 4
                }
            };
            drop(timeout(pause, changes.next()).await);
        }
    }

    /// Makes one change, and returns whether another may be due soon.
    async fn change_members(
        &self,
        store: &Store,
        roster: &Roster,
    ) -> Result<bool, raft_store::Error> {
        let (status, members) = (store.status(), store.members());
        let Some(own) = members.iter().find(|member| member.id == status.member_id) else {
            // The first snapshot has not arrived yet.
            return Ok(true);
        };
        let server = roster.servers.iter().find(|one| one.id == roster.me.server);
        if let Some(server) = server.filter(|server| server.peer_urls != own.peer_urls) {
            store
                .member_update(own.id, server.peer_urls.clone())
                .await?;
            return Ok(true);
        }
        if own.learner {
            return store.member_promote(own.id).await.map(|()| true);
        }
        if status.leader != Some(own.id) || plan::next_change(roster, &members).is_none() {
            return Ok(false);
        }
        // The roster is read on both sides, so that neither a new member nor a new seat is taken for a leftover.
        let before = Roster::current(&self.control).await?;
        store.read_index().await?;
        let members = store.members();
        let roster = Roster::current(&self.control).await?;
        let change = plan::next_change(&roster, &members);
        let txn: Txn = match change.filter(|_| before.seats == roster.seats) {
            None => return Ok(true),
            Some(Change::RemoveMember(id)) => return store.member_remove(id).await.map(|()| true),
            Some(Change::AddMember(server, peer_urls)) => {
                let added = store.member_add(peer_urls, true).await?;
                roster.set_seat(server, Stage::Assigned, status.cluster_id, added.id)
            }
            Some(Change::ResetSeat(server)) => roster.set_seat(server, Stage::Requested, 0, 0),
            Some(Change::DeleteSeat(server)) => Roster::delete_seat(server),
        };
        self.control.txn(txn).await.map(|_| true)
    }

    /// The free space with the disk's size, and [`Directory::is_incomplete`].
    async fn measure_disk(&self) -> (Option<(space::Space, u64)>, bool) {
        let directory = self.directory.clone();
        match blocking(move || {
            Ok((
                (
                    space::measure(directory.path())?,
                    space::disk_bytes(directory.path())?,
                ),
                directory.is_incomplete(),
            ))
        })
        .await
        {
            Ok((free, is_incomplete)) => (Some(free), is_incomplete),
            Err(error) => {
                tracing::warn!(%error, "cannot measure the free disk space");
                (None, error.kind() == io::ErrorKind::NotFound)
            }
        }
    }

    /// Removes history while the disk needs that, and returns the space that data can use.
    async fn reclaim(
        &self,
        store: &Store,
        kept: &mut Kept,
        mut measured: (space::Space, u64),
    ) -> space::Space {
        let deadline = Instant::now() + RECLAIM_MAX;
        while Instant::now() < deadline
            && kept.give_way(store, measured.0, measured.1).await == Ok(true)
        {
            self.shortened.record();
            sleep(RECLAIM_PAUSE).await;
            measured = self.measure_disk().await.0.unwrap_or(measured);
        }
        kept.added_to(measured.0)
    }

    /// Publishes the state of the disk, and on the leader removes expired files. Returns if the member's files disappear.
    async fn maintain(&self, store: &Store) -> Failure {
        let (mut was_incomplete, mut kept) = (false, Kept::default());
        loop {
            // Twice, because installing a snapshot renames a directory.
            let (free, is_incomplete) = self.measure_disk().await;
            if std::mem::replace(&mut was_incomplete, is_incomplete) && is_incomplete {
                let dir = self.directory.path().display();
                return io::Error::other(format!("a part of {dir} has disappeared")).into();
            }
            if let Some(measured) = free {
                let free = Box::pin(self.reclaim(store, &mut kept, measured)).await;
                self.free_bytes.store(free.bytes, Ordering::Relaxed);
                if let Err(error) = space::publish(store, free).await {
                    tracing::debug!(%error, "cannot publish the state of the disk");
                }
            }
            let is_leader = store.leader() == Some(store.status().member_id);
            if !is_leader || log::update(store, removal::collect_garbage).await != Ok(true) {
                sleep(INTERVAL).await;
            }
        }
    }
}
