//! Collects this server's own facts.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use euston_apiserver::ApiServer;
use euston_backup::ScheduleStatus;
use euston_data_log::MemberState;
use euston_images::Digest;
use euston_tls::{Authority, Certificate, HttpsClient};
use jiff::Timestamp;
use raft_store::{Alarm, DiskSpace, Store};
use tokio::time::timeout;

use crate::facts::{
    Backups, Clock, Damage, Disk, Images, Local, Member, Reach, Undo, View, WaitingEvents, Webhook,
};
use crate::report::Subject;

/// The missing blobs, and the damaged databases, that a report names. It must stay under 1 MiB.
const LISTED_MAX: usize = 1000;
const HISTORIES_MAX: usize = 250;
const EVICTION_SHOWN_SECONDS: i64 = 86_400;
const WEBHOOKS_MAX: usize = 50;
/// The Brokers with waiting events that a report names, in all and of one namespace.
const BROKERS_MAX: (usize, usize) = (500, 10);
const ERROR_CHARS_MAX: usize = 500;
/// A running server has these in memory, so nothing fails until it restarts.
const NEEDED_FILES: [&str; 2] = ["pki/ca.crt", "pki/ca.key"];
const WRITTEN_DIRECTORIES: [&str; 5] = ["", "store", "data-log", "images", "nodes"];

/// The parts of a server that have facts.
pub struct Sources {
    pub api: ApiServer,
    pub store: Store,
    pub data: euston_data_log::Service,
    pub images: euston_images::Registry,
    pub authority: Arc<Authority>,
    /// For other servers and for nodes.
    pub peers: HttpsClient,
    pub data_dir: PathBuf,
    pub is_dev: bool,
    /// The ID of another cluster whose servers call this one.
    pub other_cluster: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// Set once a schedule runs.
    pub backups: OnceLock<Box<dyn Fn() -> ScheduleStatus + Send + Sync>>,
}

pub(crate) fn images(missing: &[Digest]) -> Images {
    let mut digests = Vec::from_iter(missing.iter().take(LISTED_MAX).map(Digest::to_string));
    digests.sort();
    Images {
        missing: missing.len(),
        digests,
    }
}

impl Sources {
    /// A member that needs longer for a linearizable read is lagging. It grows with the latency of links and disks.
    pub(crate) fn read_timeout(&self) -> Duration {
        self.store
            .election_timeout()
            .clamp(Duration::from_secs(1), Duration::from_secs(5))
    }

    pub(crate) async fn local(&self) -> Local {
        let inventory = timeout(self.read_timeout(), self.images.inventory());
        let (store, (data_log, damage), undo, inventory, disk, missing_files, read_only) = tokio::join!(
            self.store_view(),
            Box::pin(self.data_view()),
            timeout(self.read_timeout(), Box::pin(self.undo())),
            Box::pin(inventory),
            self.disk(),
            self.missing_files(),
            self.read_only()
        );
        let inventory = inventory
            .ok()
            .and_then(Result::ok)
            .filter(|one| one.is_current);
        let data = self.data.health().unwrap_or_default();
        Local {
            id: self.store.status().member_id,
            clock: Clock {
                wall: Some(Timestamp::now()),
                jump: euston_clock::recent_jump(),
                offset: Some(euston_clock::reading().offset()),
            },
            store,
            data_log,
            is_over_quota: self
                .store
                .alarms()
                .iter()
                .any(|(_, alarm)| *alarm == Alarm::NoSpace),
            other_cluster: (self.other_cluster)(),
            damage,
            history_off: data.history_off,
            is_history_shortened: data.is_history_shortened,
            undo: undo.ok().flatten(),
            images: inventory.map(|inventory| images(&inventory.missing)),
            disk,
            missing_files: missing_files.unwrap_or_default(),
            read_only: read_only.unwrap_or_default(),
            webhooks: self.webhooks(),
            waiting_events: self.waiting_events(),
            certificates_expire: self.certificates_expire(),
            backups: self
                .backups
                .get()
                .map(|status| status())
                .map(|status| Backups {
                    interval_seconds: status.interval.as_secs(),
                    newest: status.newest,
                    omissions: status.missing_volumes + status.damaged_databases,
                    error: status.error,
                }),
        }
    }

    async fn store_view(&self) -> View {
        let store = &self.store;
        let is_current = store.leader().is_some()
            && matches!(
                timeout(self.read_timeout(), store.read_index()).await,
                Ok(Ok(_))
            );
        let (own, statuses) = (store.status(), store.member_statuses());
        let members = Vec::from_iter(store.members().iter().map(|member| {
            let status = statuses.iter().find(|status| status.id == member.id);
            Member {
                server: member.id,
                is_voter: !member.learner,
                is_leader: own.leader == Some(member.id),
                is_reachable: member.id == own.member_id || status.is_some_and(|one| one.reachable),
                is_full: status.is_some_and(|one| one.space != DiskSpace::Available),
                lag: status.and_then(|one| one.lag),
            }
        }));
        View {
            is_current,
            is_joining: own.learner,
            failure: own.stopped.map(|cause| cause.to_string()),
            voters: members.iter().filter(|member| member.is_voter).count(),
            members,
        }
    }

    async fn data_view(&self) -> (Option<View>, Vec<Damage>) {
        let is_current = self.data.health().is_some_and(|health| health.has_leader)
            && matches!(
                timeout(self.read_timeout(), self.data.position()).await,
                Ok(Ok(_))
            );
        let Some(health) = self.data.health() else {
            return (None, Vec::new());
        };
        let is_joining = matches!(health.state, MemberState::Starting | MemberState::Joining);
        let runs = is_joining || matches!(health.state, MemberState::Voter);
        let members = health.members.iter().map(|member| Member {
            server: member.server,
            is_voter: member.is_voter,
            is_leader: member.is_leader,
            is_reachable: member.is_reachable,
            is_full: member.is_full,
            lag: member.lag,
        });
        let view = View {
            is_current,
            is_joining,
            failure: (!runs).then_some(health.reason),
            voters: health.voters,
            members: members.collect(),
        };
        let damage = health.damage.iter().take(LISTED_MAX).map(|damage| Damage {
            subject: match &damage.subject {
                euston_data_log::Subject::Database(name) => {
                    Subject::new(name.namespace(), "Database", name.name())
                }
                _ => Subject::new("", "Events", ""),
            },
            is_lost: damage.is_lost,
        });
        (Some(view), damage.collect())
    }

    fn waiting_events(&self) -> Vec<WaitingEvents> {
        let (all, mut listed) = (self.data.waiting_events(), HashMap::<_, usize>::new());
        let named = all.iter().filter_map(|((namespace, broker), waiting)| {
            let count = listed.entry(namespace).or_default();
            *count += 1;
            (*count <= BROKERS_MAX.1).then(|| WaitingEvents {
                broker: Subject::new(namespace, "Broker", broker),
                count: waiting.events,
                seconds: waiting.seconds,
            })
        });
        named.take(BROKERS_MAX.0).collect()
    }

    async fn undo(&self) -> Option<Undo> {
        self.data.health().filter(|health| health.has_leader)?;
        let (histories, evictions, now) = tokio::try_join!(
            self.data.histories(None),
            self.data.evictions(),
            self.data.now()
        )
        .ok()?;
        let age = |time| {
            now.duration_since(time)
                .unwrap_or_default()
                .as_secs()
                .cast_signed()
        };
        let reduced = histories
            .iter()
            .filter(|one| one.is_coarse || one.is_shortened);
        let mut reduced = Vec::from_iter(reduced.map(|one| Reach {
            subject: Subject::new(one.name.namespace(), "Database", one.name.name()),
            seconds: age(one.since),
            exact_seconds: age(one.exact_since),
            is_shortened: one.is_shortened,
        }));
        reduced.sort_by_key(|one| (!one.is_shortened, one.exact_seconds));
        reduced.truncate(HISTORIES_MAX);
        let evicted = evictions
            .iter()
            .rev()
            .filter(|one| age(one.at) < EVICTION_SHOWN_SECONDS);
        let evicted = evicted
            .take(HISTORIES_MAX)
            .map(|one| Subject::new(one.name.namespace(), "Database", one.name.name()));
        Some(Undo {
            reduced,
            evicted: evicted.collect(),
        })
    }

    async fn disk(&self) -> Option<Disk> {
        let dir = self.data_dir.clone();
        let measured = tokio::task::spawn_blocking(move || rustix::fs::statvfs(dir).ok());
        let found = timeout(self.read_timeout(), measured).await.ok()?.ok()??;
        Some(Disk {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    }

    async fn missing_files(&self) -> Option<Vec<String>> {
        let paths = NEEDED_FILES.map(|name| self.data_dir.join(name));
        let checked = tokio::task::spawn_blocking(move || {
            let missing = paths
                .iter()
                .filter(|path| !path.metadata().is_ok_and(|file| file.len() > 0));
            missing.map(|path| path.display().to_string()).collect()
        });
        timeout(self.read_timeout(), checked).await.ok()?.ok()
    }

    async fn read_only(&self) -> Option<Vec<String>> {
        let paths = WRITTEN_DIRECTORIES.map(|name| self.data_dir.join(name));
        let checked = tokio::task::spawn_blocking(move || {
            let denied = paths.iter().filter(|path| {
                rustix::fs::access(*path, rustix::fs::Access::WRITE_OK)
                    .is_err_and(|error| error != rustix::io::Errno::NOENT)
            });
            denied.map(|path| path.display().to_string()).collect()
        });
        timeout(self.read_timeout(), checked).await.ok()?.ok()
    }

    fn webhooks(&self) -> Vec<Webhook> {
        let mut all = self.api.webhook_failures();
        all.sort_by_key(|one| !one.rejects);
        let listed = all.into_iter().take(WEBHOOKS_MAX).map(|one| Webhook {
            configuration: Subject::new("", one.kind, &one.configuration),
            name: one.name,
            error: one.error.chars().take(ERROR_CHARS_MAX).collect(),
            rejects: one.rejects,
            matches_nodes: one.matches_nodes,
        });
        listed.collect()
    }

    fn certificates_expire(&self) -> Option<Timestamp> {
        let own = self
            .authority
            .certificates()
            .into_iter()
            .map(|(_, pem)| pem);
        let all = own.chain([self.authority.serving_ca_pem()]);
        all.filter_map(|pem| Certificate::parse(&pem).ok()?.not_after.try_into().ok())
            .min()
    }
}
