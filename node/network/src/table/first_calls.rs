//! The outcomes of the first calls of this node's containers, by ReplicaSet. They judge a release that had no traffic during
//! its rollout, and outlive pods that scale to zero.

use super::canary::CAUSE_BYTES_MAX;
use crate::event::EventRole;
use crate::standby::SetKey;
use ahash::AHashMap;
use euston_api::release::{Outcomes, REPLICA_SETS_MAX};
use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::time::Instant;

/// The calls of each class that are kept for a ReplicaSet.
pub const FIRST_CALLS: usize = 32;

/// What a call of a guest is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallClass {
    /// A client's request.
    Request,
    /// An event, a message or a cron run.
    Job,
}

impl CallClass {
    /// Of a request with this role; `None` if the newest release need not handle it.
    pub(crate) fn of(role: Option<EventRole>) -> Option<Self> {
        match role {
            None => Some(Self::Request),
            Some(EventRole::Subscriber | EventRole::DeadLetter) => Some(Self::Job),
            Some(EventRole::Outgoing | EventRole::Draining) => None,
        }
    }

    /// Whether a response counts against a release.
    pub fn is_failure(self, status: http::StatusCode) -> bool {
        match self {
            Self::Request => status.is_server_error(),
            Self::Job => !status.is_success(),
        }
    }
}

struct Call {
    ended: Instant,
    has_failed: bool,
    event: Option<u64>,
}

#[derive(Default)]
struct Entry {
    calls: [VecDeque<Call>; 2],
    cause: Option<String>,
    /// The version of its latest change.
    version: u64,
}

#[derive(Default)]
struct State {
    sets: AHashMap<SetKey, Entry>,
    version: u64,
}

/// The record of one node.
#[derive(Default)]
pub struct FirstCalls(Mutex<State>);

impl FirstCalls {
    /// Returns whether the call is a new one. A retry of an `event` replaces its earlier outcome, so that one bad event counts once.
    pub fn record(
        &self,
        set: &SetKey,
        class: CallClass,
        event: Option<u64>,
        failure: Option<&str>,
    ) -> bool {
        let State { sets, version } = &mut *self.0.lock();
        if sets.len() >= REPLICA_SETS_MAX && !sets.contains_key(set) {
            let oldest = sets.values().map(|entry| entry.version).min();
            sets.retain(|_, entry| Some(entry.version) != oldest);
        }
        *version += 1;
        let entry = sets.entry(set.clone()).or_default();
        entry.version = *version;
        if let Some(cause) = failure {
            entry.cause = Some(cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].to_owned());
        }
        let calls = &mut entry.calls[class as usize];
        let earlier = calls
            .iter()
            .position(|call| event.is_some() && call.event == event);
        if let Some(index) = earlier.or((calls.len() == FIRST_CALLS).then_some(0)) {
            calls.remove(index);
        }
        calls.push_back(Call {
            ended: Instant::now(),
            has_failed: failure.is_some(),
            event,
        });
        earlier.is_none()
    }

    /// The ReplicaSets that have changed after the version `seen`, which is advanced.
    pub fn changes(&self, seen: &mut u64) -> Vec<Outcomes> {
        let state = self.0.lock();
        let since = std::mem::replace(seen, state.version);
        let changed = state.sets.iter().filter(|(_, entry)| entry.version > since);
        let report = |((namespace, name), entry): (&SetKey, &Entry)| {
            let aged = |call: &Call| (call.ended.elapsed().as_millis() as u64, call.has_failed);
            let [requests, jobs] = entry
                .calls
                .each_ref()
                .map(|calls| calls.iter().map(aged).collect());
            Outcomes {
                namespace: namespace.to_string(),
                replica_set: name.to_string(),
                requests,
                jobs,
                cause: entry.cause.clone(),
            }
        };
        changed.map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_event_counts_once_with_its_latest_outcome() {
        let (calls, set, seen) = (
            FirstCalls::default(),
            ("shop".into(), "web-1".into()),
            &mut 0,
        );
        for (event, failure) in [
            (1, Some("500")),
            (2, Some("500")),
            (1, Some("500")),
            (2, None),
        ] {
            calls.record(&set, CallClass::Job, Some(event), failure);
        }
        assert_eq!(calls.changes(seen)[0].jobs, [(0, true), (0, false)]);
        assert_eq!(calls.changes(seen), []);
    }
}
