//! Failures that no workload's counters show, for `euston status`: the gateway's own, and ports that cannot be opened.

use super::family::Family;
use super::{Traffic, Workload};
use crate::body::Body;
use http::Response;
use std::collections::BTreeMap;
use std::time::Instant;

/// The routes, and the ports, of one namespace that a node reports.
const REPORTED_MAX: usize = 50;
/// The names of the variants of [`RouteFault`] in a node's report.
const FAULTS: [&str; 5] = [
    "closed",
    "authentication",
    "noBackend",
    "externalBackend",
    "timeout",
];
/// The counter after those of the faults.
const REQUESTS: usize = FAULTS.len();

pub(super) type RouteCounters = Family<Workload, { REQUESTS + 1 }>;

/// An extension of a response with which the gateway fails a valid request.
#[derive(Clone, Copy)]
pub(crate) enum RouteFault {
    Closed,
    Authentication,
    NoBackend,
    ExternalBackend,
    Timeout,
}

impl RouteFault {
    pub(crate) fn mark(self, mut response: Response<Body>) -> Response<Body> {
        response.extensions_mut().insert(self);
        response
    }
}

/// The latest requests of an Ingress or route, of which the gateway has failed some.
#[derive(Debug)]
#[non_exhaustive]
pub struct RouteFailures {
    /// All requests.
    pub requests: u64,
    /// Those that the gateway has failed.
    pub errors: u64,
    /// The most frequent cause.
    pub cause: &'static str,
}

fn bounded<T>(mut all: BTreeMap<Workload, T>) -> BTreeMap<Workload, T> {
    let mut counts = BTreeMap::<String, usize>::new();
    all.retain(|object, _| {
        let count = counts.entry(object.parts()[0].to_owned()).or_default();
        *count += 1;
        *count <= REPORTED_MAX
    });
    all
}

impl Traffic {
    pub(crate) fn count_routed(&self, route: &Workload, response: &Response<Body>) {
        if self.is_enabled() {
            let amounts: &[_] = match response.extensions().get::<RouteFault>() {
                Some(fault) => &[(REQUESTS, 1), (*fault as usize, 1)],
                None => &[(REQUESTS, 1)],
            };
            self.routes.add(route.key, route, || route.clone(), amounts);
        }
    }

    /// For the period of [`Self::latest`].
    pub fn failing_routes(&self, now: Instant) -> BTreeMap<Workload, RouteFailures> {
        let marks = self.marks.lock();
        let all = self.routes.read(super::latest_period(marks[1], now));
        let failing = all.into_iter().filter_map(|(route, counts)| {
            let failures = RouteFailures {
                requests: counts[REQUESTS],
                errors: counts[..REQUESTS].iter().sum(),
                cause: counts.into_iter().zip(FAULTS).max()?.1,
            };
            (failures.errors > 0).then_some((route, failures))
        });
        bounded(failing.collect())
    }

    pub(crate) fn set_port_errors(&self, all: BTreeMap<Workload, String>) {
        *self.port_errors.lock() = bounded(all);
    }

    /// The Services with a port that this node cannot open, and why. That of a pod's host ports has no namespace.
    pub fn port_errors(&self) -> BTreeMap<Workload, String> {
        self.port_errors.lock().clone()
    }
}
