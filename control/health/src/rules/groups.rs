//! The state of each member of a Raft group, from all servers' views.

use crate::facts::{Local, Response, Server, Servers, View};
use crate::report::{self, Replica, State};

/// A server of an earlier release is judged by its lag. This many entries are at most 8 MiB, and in flight under load.
const LAG_MAX: u64 = 8;

pub(super) struct Member<'a> {
    pub(super) server: &'a Server,
    /// Its own.
    pub(super) view: Option<&'a View>,
    pub(super) replica: Replica,
    pub(super) is_voter: bool,
    pub(super) is_full: bool,
}

pub(super) struct Group<'a> {
    /// In the order of [`Servers::all`].
    pub(super) members: Vec<Member<'a>>,
    pub(super) summary: report::Group,
}

impl<'a> Group<'a> {
    pub(super) fn store(servers: &'a Servers) -> Self {
        Self::of(servers, |local| Some(&local.store))
    }

    pub(super) fn data_log(servers: &'a Servers) -> Option<Self> {
        let group = Self::of(servers, |local| local.data_log.as_ref());
        group
            .members
            .iter()
            .any(|member| member.view.is_some())
            .then_some(group)
    }

    pub(super) fn majority(&self) -> usize {
        self.summary.voters / 2 + 1
    }

    fn of(servers: &'a Servers, select: fn(&Local) -> Option<&View>) -> Self {
        let views = servers
            .all
            .iter()
            .filter_map(|server| Some((server.id, select(server.local()?)?)));
        let views = views.filter(|(_, view)| !view.members.is_empty());
        // The leader's view is the one that decides about commits.
        let best = views.min_by_key(|(id, view)| {
            (
                !view.is_current,
                !view.member(*id).is_some_and(|own| own.is_leader),
            )
        });
        let best = best.map(|(_, view)| view);
        let mut members = Vec::from_iter(servers.all.iter().map(|server| {
            let (view, seen) = (
                server.local().and_then(select),
                best.and_then(|view| view.member(server.id)),
            );
            let state = state(server, view, best);
            Member {
                server,
                view,
                replica: Replica {
                    state,
                    lag: seen
                        .filter(|_| state != State::Down)
                        .and_then(|one| one.lag),
                },
                is_voter: seen.map_or(best.is_none(), |one| one.is_voter),
                is_full: seen.is_some_and(|one| one.is_full),
            }
        }));
        let voters = best.map_or(members.len(), |view| view.voters);
        let count = |state| {
            members
                .iter()
                .filter(|one| one.is_voter && one.replica.state == state)
                .count()
        };
        let current = count(State::Current);
        let leader = best.and_then(|view| view.members.iter().find(|one| one.is_leader));
        let quorum =
            current + count(State::Unknown) > voters / 2 && (best.is_none() || leader.is_some());
        for member in &mut members {
            if !quorum && current == 0 && member.replica.state == State::Lagging {
                member.replica.state = State::Waiting;
            }
        }
        let leader =
            leader.and_then(|leader| servers.all.iter().find(|one| one.id == leader.server));
        let summary = report::Group {
            voters,
            current,
            tolerates: current.saturating_sub(voters / 2 + 1),
            quorum,
            leader: leader.map(|server| server.name.clone()),
        };
        Self { members, summary }
    }
}

fn state(server: &Server, own: Option<&View>, best: Option<&View>) -> State {
    let seen = best.and_then(|view| view.member(server.id));
    match (own, seen, &server.response) {
        (Some(own), ..) if own.failure.is_some() => State::Down,
        (Some(own), ..) if own.is_joining => State::Joining,
        (Some(own), ..) if own.is_current => State::Current,
        (_, Some(seen), _) if !seen.is_reachable => State::Down,
        (Some(_), ..) => State::Lagging,
        (_, None, Response::Failed(_)) => State::Down,
        (_, None, _) if best.is_none() => State::Unknown,
        (_, Some(seen), Response::Outdated(_)) if seen.is_voter => match seen.lag {
            // Lag is relative, and means nothing unless the observer is current.
            Some(..=LAG_MAX) if best.is_some_and(|view| view.is_current) => State::Current,
            Some(..=LAG_MAX) | None => State::Unknown,
            Some(_) => State::Lagging,
        },
        (_, Some(seen), _) if seen.is_voter => State::Unknown,
        _ => State::Joining,
    }
}
