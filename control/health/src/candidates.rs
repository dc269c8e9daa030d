//! Finds the objects of any kind that the general rules judge: those with warning Events, unmet conditions or a pending deletion.

use std::collections::BTreeMap;

use euston_apiserver::{ApiServer, CachedKind};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use crate::objects::{Condition, KINDS, Metadata, Reference};
use crate::report::Subject;

/// Owner references may form a cycle.
const OWNERS_MAX: usize = 6;
/// Only objects with one of these texts are decoded. For a kind whose conditions have a rule, only the first counts.
const MARKERS: [&str; 4] = [
    "\"deletionTimestamp\"",
    "\"False\"",
    "\"Unknown\"",
    "\"ReplicaFailure\"",
];

#[derive(Default)]
pub(crate) struct Candidate {
    pub(crate) kind: String,
    pub(crate) group: String,
    pub(crate) resource: String,
    pub(crate) object: AnyObject,
    /// Its controller, that one's controller, and so on.
    pub(crate) owners: Vec<Subject>,
    /// Whether its controller has a `Ready` condition, which then says whether this object matters.
    pub(crate) is_summarized: bool,
    pub(crate) warnings: Vec<Event>,
}

impl Candidate {
    pub(crate) fn subject(&self) -> Subject {
        let meta = &self.object.metadata;
        Subject::new(&meta.namespace, &self.kind, &meta.name)
    }
}

/// Whether a specific rule judges the conditions of a resource.
pub(crate) fn has_rule(group: &str, resource: &str) -> bool {
    (group, resource) == ("", "nodes")
        || KINDS.iter().any(|row| (row.1, row.2) == (group, resource))
}

/// The fields of a custom resource may have any type.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct AnyObject {
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    pub(crate) status: Value,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Spec {
    pub(crate) replicas: Value,
    pub(crate) suspend: Value,
    pub(crate) node_name: Value,
}

impl AnyObject {
    /// Those in the conventional form.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = Condition> {
        let all = self.status["conditions"].as_array().into_iter().flatten();
        all.filter_map(|one| euston_json::from_value(one).ok())
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Event {
    pub(crate) metadata: Metadata,
    involved_object: Reference,
    r#type: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    count: i64,
    first_timestamp: Option<Timestamp>,
    last_timestamp: Option<Timestamp>,
    /// With `series`, what clients of events.k8s.io write instead.
    event_time: Option<Timestamp>,
    series: Option<Series>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Series {
    count: i64,
    last_observed_time: Option<Timestamp>,
}

impl Event {
    pub(crate) fn count(&self) -> i64 {
        self.series
            .as_ref()
            .map_or(self.count, |one| one.count)
            .max(1)
    }

    /// The first and the last occurrence, by the reporter's clock.
    pub(crate) fn period(&self) -> Option<(Timestamp, Timestamp)> {
        let first = self.first_timestamp.or(self.event_time)?;
        let last = self.series.as_ref().and_then(|one| one.last_observed_time);
        Some((first, last.or(self.last_timestamp).unwrap_or(first)))
    }
}

struct Kinds(Vec<CachedKind>);

impl Kinds {
    /// The object that a reference in `namespace` names, unless it was deleted or replaced.
    fn get(&self, namespace: &str, to: &Reference) -> Option<(&CachedKind, AnyObject)> {
        let group = to.api_version.split_once('/').map_or("", |both| both.0);
        let kind = self
            .0
            .iter()
            .find(|one| one.kind == to.kind && one.group == group)?;
        let json = match namespace {
            "" => kind.objects.get_cluster_scoped(&to.name),
            _ => kind.objects.get(namespace, &to.name),
        };
        let object: AnyObject = euston_json::from_slice(&json?).ok()?;
        // A kubelet uses its node's name as the UID.
        let is_same = ["", &to.name, &object.metadata.uid].contains(&&*to.uid);
        (is_same && object.metadata.namespace == namespace).then_some((kind, object))
    }

    fn candidate(&self, kind: &CachedKind, object: AnyObject) -> Candidate {
        let namespace = &object.metadata.namespace;
        let owner = |of: &AnyObject| self.get(namespace, of.metadata.controller()?);
        let chain = std::iter::successors(owner(&object), |(_, last)| owner(last));
        let chain = Vec::from_iter(chain.take(OWNERS_MAX));
        let owners = chain
            .iter()
            .map(|(of, one)| Subject::new(namespace, &of.kind, &one.metadata.name));
        Candidate {
            kind: kind.kind.clone(),
            group: kind.group.clone(),
            resource: kind.plural.clone(),
            owners: owners.collect(),
            is_summarized: chain
                .first()
                .is_some_and(|(_, owner)| owner.conditions().any(|one| one.r#type == "Ready")),
            object,
            warnings: Vec::new(),
        }
    }
}

/// Blocks for a time that grows with the size of all objects.
pub(crate) fn read(api: &ApiServer) -> Vec<Candidate> {
    let (kinds, mut by_uid) = (Kinds(api.cached_kinds()), BTreeMap::new());
    for kind in kinds.0.iter().filter(|one| one.kind != "Event") {
        let markers = match has_rule(&kind.group, &kind.plural) {
            true => &MARKERS[..1],
            false => &MARKERS,
        };
        for json in kind.objects.containing(markers) {
            match euston_json::from_slice::<AnyObject>(&json) {
                Ok(one) => _ = by_uid.insert(one.metadata.uid.clone(), kinds.candidate(kind, one)),
                Err(error) => {
                    tracing::debug!(%error, kind.kind, "the health check skips an object")
                }
            }
        }
    }
    let events = api.cached("", "events");
    let events = events.containing(&["\"Warning\""]);
    for event in events.filter_map(|json| euston_json::from_slice::<Event>(&json).ok()) {
        let about = &event.involved_object;
        let namespace = about.namespace.as_deref().unwrap_or_default();
        // A team's Events must not raise findings outside its namespace.
        let is_own = match namespace {
            "" => ["default", "kube-system"].contains(&&*event.metadata.namespace),
            _ => namespace == event.metadata.namespace,
        };
        if event.r#type == "Warning"
            && is_own
            && let Some((kind, object)) = kinds.get(namespace, about)
        {
            let known = by_uid.entry(object.metadata.uid.clone());
            known
                .or_insert_with(|| kinds.candidate(kind, object))
                .warnings
                .push(event);
        }
    }
    by_uid.into_values().collect()
}
