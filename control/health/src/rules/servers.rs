//! What servers replicate: the store, the data log and images.

use super::groups::{Group, Member};
use crate::facts::{Response, Servers};
use crate::report::Severity::{Failure, Warning};
use crate::report::{Cluster, Problem, Server, State, Subject};

pub(crate) const HEALTHY: &str = "healthy";

// Teams see these problems too, so their messages name no machine.
pub(super) const NO_QUORUM: &str = "NoQuorum";
pub(super) const NO_DATA_QUORUM: &str = "DataLogNoQuorum";
pub(super) const OVER_QUOTA: &str = "QuotaExceeded";

const WAIT: &str = "`euston status --wait`; if it lasts, check its disk, its link and `journalctl -u euston-server`";
const FREE_SPACE: &str =
    "free space on the disk of its data directory; `euston image prune` removes unused images";

pub(crate) fn servers(facts: &Servers) -> Vec<Server> {
    check(facts, &mut Vec::new()).servers
}

/// [`HEALTHY`] if the only server in `facts` is known to have everything, or else a word for its problem.
pub(crate) fn readiness(facts: &Servers) -> String {
    let waits = |own: &Server| {
        own.data_log
            .iter()
            .chain([&own.store])
            .any(|one| one.state != State::Current)
    };
    match servers(facts).pop() {
        Some(own) if own.health != HEALTHY => own.health,
        Some(own) if waits(&own) => "lagging, or without a quorum".to_owned(),
        Some(own) if own.images_missing.is_some() => own.health,
        _ => "unknown".to_owned(),
    }
}

pub(super) fn check(facts: &Servers, out: &mut Vec<Problem>) -> Cluster {
    let (store, data_log) = (Group::store(facts), Group::data_log(facts));
    let mut add = |severity, reason, message: &str, remedy: &str| {
        out.push(Subject::cluster().problem(severity, reason, message, remedy))
    };
    let restart = "ask another server, because this one may be cut off; start the missing servers; only if they are lost, stop the others and run `euston snapshot force-new --data-dir DIR` on one";
    if !store.summary.quorum {
        add(
            Failure,
            NO_QUORUM,
            "the store has no quorum, so nothing can be changed; the states of objects are the last known",
            restart,
        );
    }
    if data_log.as_ref().is_some_and(|group| !group.summary.quorum) {
        let remedy = "start or repair the servers whose data log is not current, and run `euston status --wait`";
        add(
            Failure,
            NO_DATA_QUORUM,
            "the data log has no quorum, so databases, Brokers and backups do not work",
            remedy,
        );
    }
    if facts
        .all
        .iter()
        .any(|one| one.local().is_some_and(|local| local.is_over_quota))
    {
        add(
            Failure,
            OVER_QUOTA,
            "the store has exceeded its quota, and refuses writes",
            "delete objects, and run `euston member alarm disarm`",
        );
    }
    if let Some(id) = facts.all.iter().find_map(|one| one.local()?.other_cluster) {
        let message = format!(
            "servers of the cluster {id:x} still run, and call this one; writes to them do not reach it"
        );
        let remedy = format!(
            "if this cluster replaces that one, `euston member retire {id:x}`; for a rehearsal, use other addresses"
        );
        add(Failure, "OldClusterRunning", &message, &remedy);
    }
    if let Some(images) = &facts.lost_images {
        let remedy = "`euston image push FILE NAME:TAG`, or `euston image delete NAME:TAG`";
        add(
            Failure,
            "ImagesLost",
            &format!("no server has a complete copy of {images}, so backups are incomplete"),
            remedy,
        );
    }
    if store.summary.voters < 3 && !facts.is_dev {
        add(
            Warning,
            "FewServers",
            "with fewer than three servers, none may fail",
            "add servers with `euston server --join URL --token TOKEN`",
        );
    }
    if let Some(why) = facts
        .all
        .iter()
        .find_map(|one| one.local()?.history_off.as_ref())
    {
        add(
            Warning,
            "HistoryOff",
            why,
            "upgrade them; until then, no change or deletion of a database can be undone",
        );
    }
    for server in &facts.all {
        if server
            .local()
            .is_some_and(|local| local.is_history_shortened)
        {
            let message = "within the last hour, it removed history or deleted databases early for lack of space";
            out.push(
                server
                    .subject()
                    .problem(Warning, "HistoryShortened", message, FREE_SPACE),
            );
        }
    }
    check_links(facts, out);
    let mut servers = Vec::new();
    for (index, member) in store.members.iter().enumerate() {
        let (server, data) = (
            member.server,
            data_log.as_ref().map(|group| &group.members[index]),
        );
        let problems = problems_of(member, data);
        servers.push(Server {
            id: format!("{:x}", server.id),
            name: server.name.clone(),
            health: problems.first().map_or(HEALTHY, |worst| worst.0).to_owned(),
            version: server.version.clone(),
            store: member.replica,
            data_log: data.map(|member| member.replica),
            images_missing: server.images().map(|images| images.missing),
            disk_free_bytes: server
                .local()
                .and_then(|local| Some(local.disk?.free_bytes)),
        });
        out.extend(problems.into_iter().map(|(_, problem)| problem));
    }
    servers.sort_by(|a, b| a.name.cmp(&b.name));
    Cluster {
        store: store.summary,
        data_log: data_log.map(|group| group.summary),
        servers,
        ..Cluster::default()
    }
}

/// Finds running servers that do not reach each other.
fn check_links(facts: &Servers, out: &mut Vec<Problem>) {
    let all = &facts.all;
    let reaches =
        |from: usize, to: usize| Some(all[from].local()?.store.member(all[to].id)?.is_reachable);
    let runs = |one| (0..all.len()).any(|from| reaches(from, one) == Some(true));
    for (a, b) in (0..all.len()).flat_map(|b| (0..b).map(move |a| (a, b))) {
        if reaches(a, b).max(reaches(b, a)) == Some(false) && runs(a) && runs(b) {
            let message = format!(
                "it and {} both run, but do not reach each other",
                all[b].name
            );
            let remedy = "check the routes and firewalls between their peer ports";
            out.push(
                all[a]
                    .subject()
                    .problem(Failure, "LinkDown", &message, remedy),
            );
        }
    }
}

/// The worst first, each with its word for [`Server::health`].
fn problems_of(store: &Member<'_>, data: Option<&Member<'_>>) -> Vec<(&'static str, Problem)> {
    let (server, mut all) = (store.server, Vec::new());
    let mut add = |health, severity, reason, message: &str, remedy: &str| {
        all.push((
            health,
            server.subject().problem(severity, reason, message, remedy),
        ));
    };
    if store.replica.state == State::Down {
        let remedy = format!(
            "check its network, or run `systemctl restart euston-server` on it; if it is lost, `euston member remove {}`",
            server.name
        );
        add(
            "unreachable",
            Failure,
            "ServerUnreachable",
            "it does not respond on its peer port",
            &remedy,
        );
        return all;
    }
    if store.is_full || data.is_some_and(|member| member.is_full) {
        add(
            "disk-full",
            Failure,
            "DiskFull",
            "its disk is full, so no database or Broker can grow",
            FREE_SPACE,
        );
    }
    match store.replica.state {
        State::Joining => add(
            "joining",
            Failure,
            "ServerJoining",
            "it is receiving its copy, and has no vote yet",
            WAIT,
        ),
        State::Lagging => add(
            "lagging",
            Failure,
            "StoreLagging",
            "its copy of the store is behind",
            WAIT,
        ),
        _ => {}
    }
    match data.map(|member| member.replica.state) {
        Some(State::Down) => {
            let why = data
                .and_then(|member| member.view?.failure.as_deref())
                .unwrap_or("it does not respond");
            add(
                "data-log-down",
                Failure,
                "DataLogDown",
                &format!("its member of the data log is down: {why}"),
                WAIT,
            );
        }
        Some(State::Joining) if store.replica.state != State::Joining => {
            add(
                "data-log-lagging",
                Failure,
                "DataLogLagging",
                "its member of the data log is starting, or receiving a copy",
                WAIT,
            );
        }
        Some(State::Lagging) => add(
            "data-log-lagging",
            Failure,
            "DataLogLagging",
            "its copy of the data log is behind",
            WAIT,
        ),
        _ => {}
    }
    if let Response::Failed(why) = &server.response {
        add(
            "unknown",
            Failure,
            "ServerUnresponsive",
            &format!("its API does not respond: {why}"),
            WAIT,
        );
    }
    if let Some(damage) = server.damage().iter().find(|damage| !damage.is_lost) {
        let remedy =
            "it repairs itself while the other servers run: `euston status --wait`; check its disk";
        add(
            "damaged",
            Failure,
            "CopyDamaged",
            &format!("its copy of {} is damaged", damage.subject),
            remedy,
        );
    }
    if let Some(images) = server.images().filter(|images| images.missing > 0) {
        let remedy = "it copies those that a running server has; if it lasts, read `journalctl -u euston-server`";
        add(
            "images-missing",
            Warning,
            "ImagesMissing",
            &format!("it lacks {} of the images' blobs", images.missing),
            remedy,
        );
    }
    if let Response::Outdated(_) = server.response {
        let message = "its release does not report damage, images, certificates or backups";
        add(
            HEALTHY,
            Warning,
            "ServerOutdated",
            message,
            super::machines::UPGRADE,
        );
    }
    all
}
