//! The steps of a removal: wait until the checks pass, repeat them exclusively, and leave both Raft groups.

use std::fmt::Display;
use std::time::Duration;

use euston_client::Api;
use euston_data_log::{Departure, MemberState};
use euston_join::{GroupError, GroupId};
use euston_machine::describe;
use k8s_openapi::api::core::v1::PersistentVolume;
use raft_store::{Error, Member, Store};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::copies::{CHECK_TIMEOUT, Copies, Sources};
use super::plan::{self, Obstacle, Seat, Server};
use super::protocol::{Options, Progress};

/// Between two checks.
const POLL: Duration = Duration::from_secs(1);
/// Checks in a row that must refuse, because a server that has just started or stopped is seen late.
const REFUSALS: u32 = 3;
/// For the last check: a small part of a [`Departure`]'s lease.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request without progress reports waits. The join service ends it after 30 s.
const REQUEST_WAIT: Duration = Duration::from_secs(20);
/// How long a repeated request can continue the checks of the previous one.
const RESUME_WITHIN: Duration = Duration::from_secs(600);

/// What removals need of a server.
pub(crate) struct Removals {
    store: Store,
    api: kube::Client,
    sources: Sources,
    unfinished: Mutex<Option<Unfinished>>,
}

/// Checks that have outlasted their request.
struct Unfinished {
    server: u64,
    since: Instant,
    progress: watch::Receiver<Progress>,
    checks: AbortOnDropHandle<Result<Removal, String>>,
}

/// The removal of one server.
pub(super) struct Removal {
    store: Store,
    api: kube::Client,
    data: euston_data_log::Service,
    server: u64,
    options: Options,
    copies: Copies,
    deadline: Instant,
}

impl Removals {
    pub(crate) fn new(store: Store, api: kube::Client, sources: Sources) -> Self {
        Self {
            store,
            api,
            sources,
            unfinished: Mutex::default(),
        }
    }

    pub(super) fn name_of(&self, server: u64) -> String {
        let member = self
            .store
            .members()
            .into_iter()
            .find(|one| one.id == server);
        name(server, member.map(|member| member.name))
    }

    pub(super) fn begin(
        &self,
        server: u64,
        options: Options,
    ) -> (Removal, watch::Receiver<Progress>) {
        let copies = Copies::new(self.sources.clone());
        let progress = copies.progress.subscribe();
        let removal = Removal {
            store: self.store.clone(),
            api: self.api.clone(),
            data: self.sources.data.clone(),
            server,
            options,
            copies,
            deadline: Instant::now() + CHECK_TIMEOUT,
        };
        (removal, progress)
    }

    /// Removes a server for a client that expects a single response. Returns the member at `successor` that replaces it.
    pub(crate) async fn within_request(
        &self,
        server: u64,
        successor: Option<String>,
    ) -> Result<Option<Member>, GroupError> {
        let is_resumable =
            |one: &mut Unfinished| one.server == server && one.since.elapsed() < RESUME_WITHIN;
        let resumed = self.unfinished.lock().await.take_if(is_resumable);
        let mut unfinished = resumed.unwrap_or_else(|| {
            let (removal, progress) = self.begin(server, Options::default());
            let checks = AbortOnDropHandle::new(tokio::spawn(removal.wait()));
            Unfinished {
                server,
                since: Instant::now(),
                progress,
                checks,
            }
        });
        let Ok(checked) = timeout(REQUEST_WAIT, &mut unfinished.checks).await else {
            let why = unfinished.progress.borrow().waiting_for.clone();
            let why = why.unwrap_or_else(|| "the checks are still running".to_owned());
            unfinished.since = Instant::now();
            *self.unfinished.lock().await = Some(unfinished);
            return Err(GroupError::Refused(format!(
                "{why}; nothing was changed, try again later"
            )));
        };
        let removal = checked.map_err(|panic| GroupError::Unavailable(panic.to_string()))?;
        let committed = removal
            .map_err(GroupError::Refused)?
            .commit(successor)
            .await;
        committed
            .map_err(GroupError::Unknown)?
            .1
            .map_err(|obstacle| match obstacle {
                Obstacle::Wait(why) => GroupError::Unknown(why),
                Obstacle::Refuse(why) => GroupError::Refused(why),
            })
    }
}

type Committed = Result<Option<Member>, Obstacle>;

impl Removal {
    /// Removes the server unless it is gone already. Dropping the future while it waits changes nothing.
    pub(super) async fn run(mut self) -> Result<(), String> {
        let mut refusals = 0;
        loop {
            let committed;
            (self, committed) = self.wait().await?.commit(None).await?;
            match committed {
                Ok(_) => return Ok(()),
                Err(obstacle) => self.pause(obstacle, &mut refusals).await?,
            }
        }
    }

    /// Waits until the checks pass.
    async fn wait(mut self) -> Result<Self, String> {
        let mut refusals = 0;
        loop {
            let checked = timeout_at(self.deadline, Box::pin(self.check(false))).await;
            match checked.unwrap_or_else(|_| Err(wait("the checks are still running"))) {
                Ok(()) => return Ok(self),
                Err(obstacle) => self.pause(obstacle, &mut refusals).await?,
            }
        }
    }

    /// Waits for the next attempt, or gives up.
    async fn pause(&self, obstacle: Obstacle, refusals: &mut u32) -> Result<(), String> {
        match obstacle {
            Obstacle::Refuse(why) if *refusals + 1 == REFUSALS => return Err(why),
            Obstacle::Refuse(_) => *refusals += 1,
            Obstacle::Wait(why) if Instant::now() >= self.deadline => {
                return Err(format!("after {CHECK_TIMEOUT:?}, {why}"));
            }
            Obstacle::Wait(why) => {
                *refusals = 0;
                self.copies.report(why);
            }
        }
        sleep(POLL).await;
        Ok(())
    }

    /// Gives up when a server starts or stops meanwhile, instead of waiting for the timeouts of its requests.
    async fn check(&mut self, is_last: bool) -> Result<(), Obstacle> {
        let (store, data) = (self.store.clone(), self.data.clone());
        let before = servers(&store, &data)?;
        let changed = async {
            while servers(&store, &data).as_ref() == Ok(&before) {
                sleep(POLL).await;
            }
        };
        tokio::select! {
            checked = self.check_among(&before, is_last) => checked,
            () = changed => Err(wait("the servers have changed, and are checked again")),
        }
    }

    async fn check_among(&mut self, servers: &[Server], is_last: bool) -> Result<(), Obstacle> {
        let Some(leaving) = servers.iter().find(|one| one.id == self.server) else {
            return Ok(());
        };
        let remaining = plan::remaining(servers, leaving);
        if !matches!(remaining, Err(Obstacle::Refuse(_))) {
            self.check_volumes(leaving).await?;
        }
        match remaining? {
            _ if self.options.accept_data_loss => Ok(()),
            remaining if is_last => self.copies.confirm(&remaining, leaving).await,
            remaining => self.copies.check(&remaining, leaving).await,
        }
    }

    /// A removed server exits, and its node then cannot send a volume's files.
    async fn check_volumes(&self, leaving: &Server) -> Result<(), Obstacle> {
        let api = Api::<PersistentVolume>::all(self.api.clone());
        let listed = api.list(&Default::default()).await;
        let listed = listed.map_err(|error| wait(describe::sentence(&error.into())))?;
        let (name, volumes) = (
            &leaving.name,
            plan::volumes_on(&listed.items, &leaving.name),
        );
        if volumes.is_empty() {
            return Ok(());
        }
        let found = format!("{name} has the only copy of {}", volumes.join(", "));
        if leaving.store.is_reachable && !self.options.leave_volumes {
            return Err(Obstacle::Refuse(format!(
                "{found}; move each claim with `euston volume move`, or use --leave-volumes if the machine will join again"
            )));
        }
        self.copies.warn(format!(
            "{found}; keep `nodes` in its data directory, or restore from a backup"
        ));
        Ok(())
    }

    /// Runs in a task of its own, so that a client's disconnect cannot end it between the two groups.
    async fn commit(mut self, successor: Option<String>) -> Result<(Self, Committed), String> {
        let task = tokio::spawn(async move {
            let committed = Box::pin(self.leave_exclusively(successor)).await;
            (self, committed)
        });
        task.await.map_err(|panic| panic.to_string())
    }

    async fn leave_exclusively(&mut self, successor: Option<String>) -> Committed {
        let departure = match Departure::begin(&self.store, self.server).await {
            Ok(None) => return Err(wait("another server is being removed")),
            Ok(departure) => departure,
            // A full server must be replaceable. Such a store records no new images or members of the data log either.
            Err(Error::NoSpace | Error::DiskFull { .. }) => None,
            Err(error) => return Err(wait(error)),
        };
        let confirmed = timeout(CONFIRM_TIMEOUT, Box::pin(self.check(true))).await;
        let confirmed = confirmed.unwrap_or_else(|_| Err(wait("the last check timed out")));
        let may_have_left = confirmed.is_ok();
        let left = match confirmed {
            Ok(()) => self.leave(successor).await,
            Err(obstacle) => Err(obstacle),
        };
        // A change whose outcome is unknown may still take effect.
        let stays = !may_have_left || matches!(left, Err(Obstacle::Refuse(_)));
        if let Some(departure) = departure.filter(|_| stays) {
            departure.cancel(&self.store).await;
        }
        left
    }

    async fn leave(&self, successor: Option<String>) -> Committed {
        // First, because the server exits with the second change, and the data log may need it for a quorum until then.
        self.data.remove_server(self.server).await.map_err(wait)?;
        let changed = match successor {
            Some(url) => self
                .store
                .member_replace(self.server, vec![url])
                .await
                .map(Some),
            None => self.store.member_remove(self.server).await.map(|()| None),
        };
        match changed {
            Err(Error::MemberNotFound { .. }) => Ok(None),
            Err(error @ (Error::UnhealthyGroup | Error::MemberExists)) => {
                Err(Obstacle::Refuse(error.to_string()))
            }
            changed => changed.map_err(wait),
        }
    }
}

/// The name of a server, or its ID if it has none.
fn name(id: u64, published: Option<String>) -> String {
    let published = published.filter(|name| !name.is_empty());
    published.unwrap_or_else(|| GroupId(id).to_string())
}

fn wait(why: impl Display) -> Obstacle {
    Obstacle::Wait(why.to_string())
}

/// The servers, as this one sees them.
fn servers(store: &Store, data: &euston_data_log::Service) -> Result<Vec<Server>, Obstacle> {
    let (own, statuses, members) = (store.status(), store.member_statuses(), store.members());
    let health = data.health().filter(|_| members.len() > 1);
    if let Some(health) = health.as_ref().filter(|health| health.members.is_empty()) {
        let why = format!(
            "{} does not serve the data log: {}",
            own.name, health.reason
        );
        return Err(match health.state {
            _ if own.leader.is_none() => Obstacle::Refuse(format!(
                "{} has no quorum, or has been removed; see `euston member list` on another server",
                own.name
            )),
            MemberState::Starting | MemberState::Joining => Obstacle::Wait(why),
            _ => Obstacle::Refuse(format!("{why}; run this command on another server")),
        });
    }
    if let Some(health) = &health {
        // The former member of a server that has lost its copy counts until a quorum removes it.
        let voters = || health.members.iter().filter(|one| one.is_voter);
        let working = voters().filter(|one| one.is_reachable).count();
        if voters().count() < health.voters && working <= health.voters / 2 {
            let why = "the data log has no quorum; see `euston status`";
            return Err(Obstacle::Refuse(why.to_owned()));
        }
    }
    let server = |member: Member| {
        let store = Seat {
            votes: !member.learner,
            is_reachable: statuses
                .iter()
                .any(|one| one.id == member.id && one.reachable),
        };
        let data = health.as_ref().map_or(store, |health| {
            let found = health.members.iter().find(|one| one.server == member.id);
            match found.filter(|one| one.is_voter) {
                Some(one) => Seat {
                    votes: true,
                    is_reachable: one.is_reachable,
                },
                None => Seat {
                    votes: false,
                    ..store
                },
            }
        });
        Server {
            id: member.id,
            name: name(member.id, Some(member.name)),
            is_local: member.id == own.member_id,
            url: member.client_urls.into_iter().next(),
            store,
            data,
        }
    };
    Ok(members.into_iter().map(server).collect())
}
