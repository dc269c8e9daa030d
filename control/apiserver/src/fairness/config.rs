//! The stored FlowSchemas and priority levels, prepared for classifying requests.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use euston_access::{RequestAttributes, User};
use http::HeaderValue;
use k8s_openapi::api::flowcontrol::v1::{
    FlowSchema, FlowSchemaSpec, PriorityLevelConfiguration, PriorityLevelConfigurationSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;

use super::defaults::{self, CATCH_ALL, EXEMPT};
use super::matching::matches;
use super::metrics::{Metrics, SchemaMetrics};
use super::seats::{Limits, Queuing};
use crate::storage::{Derive, Entry, ObjectKey};

/// Follows the caches of FlowSchemas and of priority levels.
#[derive(Default)]
pub(super) struct Index {
    schemas: BTreeMap<String, FlowSchema>,
    levels: BTreeMap<String, PriorityLevelConfiguration>,
    /// Built by the first request after a change.
    pub(super) config: OnceLock<Config>,
}

impl Derive for Index {
    fn take(&mut self, source: usize, key: &ObjectKey, object: Option<&Entry>) {
        fn set<T: DeserializeOwned>(
            all: &mut BTreeMap<String, T>,
            name: &str,
            entry: Option<&Entry>,
        ) {
            all.remove(name);
            match entry.map(|entry| euston_json::from_slice(&entry.value)) {
                Some(Ok(object)) => all.extend([(name.to_owned(), object)]),
                Some(Err(error)) => {
                    tracing::error!(name, %error, "a stored FlowSchema or priority level cannot be decoded");
                }
                None => {}
            }
        }
        match source {
            0 => set(&mut self.schemas, key.as_str(), object),
            _ => set(&mut self.levels, key.as_str(), object),
        }
        self.config = OnceLock::new();
    }
}

pub(super) struct Config {
    /// In the order of matching. The first is `exempt` and the last is `catch-all`.
    schemas: Vec<Arc<Schema>>,
    pub(super) levels: BTreeMap<Arc<str>, Limits>,
}

/// A FlowSchema whose priority level exists.
pub(super) struct Schema {
    pub(super) name: String,
    spec: FlowSchemaSpec,
    pub(super) level: Arc<str>,
    pub(super) limits: Limits,
    /// Of the schema and of its level.
    pub(super) uids: [Option<HeaderValue>; 2],
    pub(super) metrics: SchemaMetrics,
}

impl Schema {
    /// What separates the schema's flows.
    pub(super) fn distinguisher<'a>(
        &self,
        user: &'a User,
        asked: &RequestAttributes<'a>,
    ) -> &'a str {
        match (&self.spec.distinguisher_method, asked) {
            (Some(method), _) if method.type_ == "ByUser" => &user.name,
            (Some(_), RequestAttributes::Resource(action)) => action.namespace,
            _ => "",
        }
    }
}

impl Config {
    /// The mandatory objects apply as Kubernetes defines them, whatever is stored under their names.
    pub(super) fn new(index: &Index, seats: u32, metrics: &Metrics) -> Self {
        let stored = index.levels.iter();
        let mut levels: BTreeMap<&str, _> = stored.map(|(n, l)| (n.as_str(), &l.spec)).collect();
        for (name, spec) in defaults::LEVELS.iter() {
            // The shares of `exempt` may be changed.
            let is_tuned = levels.get(name).is_some_and(|l| l.limited.is_none());
            if *name == CATCH_ALL || (*name == EXEMPT && !is_tuned) {
                levels.insert(name, spec);
            }
        }
        let shares_sum = levels.values().map(|spec| shares(spec).0).sum();
        let levels: BTreeMap<Arc<str>, Limits> = levels
            .into_iter()
            .map(|(name, spec)| (name.into(), limits(spec, seats, shares_sum)))
            .collect();

        let stored = index.schemas.iter().map(|(n, s)| (n.as_str(), &s.spec));
        let defaults = defaults::SCHEMAS.iter().map(|(name, spec)| (*name, spec));
        let mut specs: Vec<_> = stored
            .filter(|(name, _)| !defaults::is_mandatory(name))
            .chain(defaults.filter(|(name, _)| defaults::is_mandatory(name)))
            .collect();
        specs.sort_by_key(|(name, spec)| (spec.matching_precedence, *name == CATCH_ALL, *name));
        let uid = |meta: &ObjectMeta| HeaderValue::from_str(meta.uid.as_deref()?).ok();
        let schemas = specs.into_iter().filter_map(|(name, spec)| {
            let level = spec.priority_level_configuration.name.as_str();
            let (shared, limits) = levels.get_key_value(level)?;
            Some(Arc::new(Schema {
                name: name.to_owned(),
                spec: spec.clone(),
                level: shared.clone(),
                limits: *limits,
                uids: [
                    index.schemas.get(name).and_then(|s| uid(&s.metadata)),
                    index.levels.get(level).and_then(|l| uid(&l.metadata)),
                ],
                metrics: metrics.of_schema(name, level),
            }))
        });
        Config {
            schemas: schemas.collect(),
            levels,
        }
    }

    pub(super) fn exempt(&self) -> Option<&Arc<Schema>> {
        self.schemas.first()
    }

    /// The first matching schema. For a node, levels without seats are skipped, and the fallback is `exempt`.
    pub(super) fn classify(
        &self,
        user: &User,
        asked: &RequestAttributes<'_>,
    ) -> Option<&Arc<Schema>> {
        let is_node = user.node().is_some();
        let found = self.schemas.iter().find(|schema| {
            let mut rules = schema.spec.rules.iter().flatten();
            rules.any(|rule| matches(rule, user, asked))
                && (!is_node || schema.limits.exempt || schema.limits.nominal > 0)
        });
        found.or(if is_node {
            self.exempt()
        } else {
            self.schemas.last()
        })
    }
}

fn number(value: Option<i32>) -> u64 {
    value.and_then(|n| n.try_into().ok()).unwrap_or_default()
}

/// The nominal shares and the lendable percentage.
fn shares(spec: &PriorityLevelConfigurationSpec) -> (u64, u64) {
    let (shares, lendable) = match (&spec.limited, &spec.exempt) {
        (Some(l), _) => (l.nominal_concurrency_shares, l.lendable_percent),
        (_, Some(e)) => (e.nominal_concurrency_shares, e.lendable_percent),
        _ => (None, None),
    };
    (number(shares), number(lendable))
}

/// Rounds as the API reference of PriorityLevelConfiguration defines.
fn limits(spec: &PriorityLevelConfigurationSpec, seats: u32, shares_sum: u64) -> Limits {
    let (shares, lendable) = shares(spec);
    let nominal = (u64::from(seats) * shares).div_ceil(shares_sum.max(1));
    let percent = |percent: u64| (nominal * percent + 50) / 100;
    let limited = spec.limited.as_ref();
    let borrowing = limited.and_then(|l| l.borrowing_limit_percent);
    let queuing = limited.and_then(|l| l.limit_response.queuing.as_ref());
    Limits {
        exempt: limited.is_none(),
        nominal,
        lendable: percent(lendable),
        borrowable: match borrowing {
            None if nominal > 0 => seats.into(),
            limit => percent(number(limit)),
        },
        queuing: queuing.map(|queuing| Queuing {
            queues: number(queuing.queues).max(1),
            hand_size: number(queuing.hand_size),
            length_max: number(queuing.queue_length_limit),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{asked, user};

    fn default_index() -> Index {
        let mut index = Index::default();
        for (name, spec) in defaults::SCHEMAS.iter() {
            index.schemas.entry(name.to_string()).or_default().spec = spec.clone();
        }
        for (name, spec) in defaults::LEVELS.iter() {
            index.levels.entry(name.to_string()).or_default().spec = spec.clone();
        }
        index
    }

    fn level(index: &Index, by: &str, request: &str) -> String {
        let config = Config::new(index, 600, &Metrics::new().unwrap());
        let schema = config.classify(&user(by), &asked(request)).unwrap();
        schema.level.to_string()
    }

    const NODE: &str = "system:node:n system:nodes";

    /// The seats are those that kube-apiserver 1.34 reports with its default of 600.
    #[test]
    fn the_defaults_divide_seats_and_requests_as_in_kubernetes() {
        let index = default_index();
        let config = Config::new(&index, 600, &Metrics::new().unwrap());
        let lease = "update leases.coordination.k8s.io a";
        for (by, request, name, seats) in [
            ("root system:masters", "get pods", "exempt", 0),
            ("ann", "get /readyz", "exempt", 0),
            ("system:kube-scheduler", lease, "leader-election", 25),
            (NODE, lease, "node-high", 98),
            (NODE, "patch pods/status a", "system", 74),
            (
                "system:serviceaccount:kube-system:a",
                "get pods",
                "workload-high",
                98,
            ),
            ("a system:serviceaccounts", lease, "workload-low", 245),
            ("ann", "get pods", "global-default", 49),
        ] {
            assert_eq!(level(&index, by, request), name, "{by}: {request}");
            assert_eq!(config.levels[name].nominal, seats, "{name}");
        }
    }

    #[test]
    fn stored_objects_cannot_lock_out_nodes_or_administrators() {
        let mut index = default_index();
        let mut jail = index.levels[CATCH_ALL].clone();
        jail.spec
            .limited
            .as_mut()
            .unwrap()
            .nominal_concurrency_shares = Some(0);
        index.levels.values_mut().for_each(|l| *l = jail.clone());
        index.schemas.remove(EXEMPT);
        assert_eq!(level(&index, "ann", "get pods"), "global-default");
        assert_eq!(level(&index, NODE, "get pods"), EXEMPT);
        assert_eq!(level(&index, "root system:masters", "get pods"), EXEMPT);
        assert!(Config::new(&index, 600, &Metrics::new().unwrap()).levels[EXEMPT].exempt);
        // A schema without its level is skipped.
        index.levels.clear();
        assert_eq!(level(&index, "ann", "get pods"), CATCH_ALL);
    }
}
