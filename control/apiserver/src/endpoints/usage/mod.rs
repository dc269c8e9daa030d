//! GET and LIST for the metrics APIs (`metrics.k8s.io`, used by `kubectl top`, and
//! `metrics.euston.dev`). Selectors are evaluated on the cached nodes and pods, and the metrics are
//! fetched from the nodes.

pub mod history;
mod nodes;
mod summary;
pub mod traffic;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use euston_kinds::metrics::{NodeMetrics, PodMetrics};
use euston_kinds::traffic::{PodTraffic, WorkloadMetrics};
use euston_model::error::{ApiError, Result};
use euston_tls::HttpsClient;
use k8s_openapi::Resource as _;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Serialize;

use super::request::Query;
use super::verbs::list::Page;
use super::verbs::selection::Selection;
use crate::registry::Registry;
use crate::resources::Resource;
use crate::resources::table::ServedResource;
use crate::storage::{Entry, ObjectKey};
use summary::Summary;
use traffic::Traffic;

pub use nodes::NodeFigures;

/// The pod field that names its node.
const NODE_NAME: &str = "spec.nodeName";

/// What a metrics kind describes.
#[derive(Clone, Copy, PartialEq)]
enum Subject {
    NodeUsage,
    PodUsage,
    PodTraffic,
    Workload,
}

impl Subject {
    fn of(resource: Resource<'_>) -> Self {
        match resource.kind.names.plural.as_str() {
            WorkloadMetrics::URL_PATH_SEGMENT => Self::Workload,
            PodTraffic::URL_PATH_SEGMENT => Self::PodTraffic,
            PodMetrics::URL_PATH_SEGMENT => Self::PodUsage,
            _ => Self::NodeUsage,
        }
    }
}

/// The data sources for a metrics request.
pub struct Source<'a> {
    /// The cached nodes and pods.
    pub registry: &'a Registry,
    /// The cached node reports.
    pub figures: &'a NodeFigures,
    /// The client for nodes.
    pub client: Option<&'a HttpsClient>,
}

impl Source<'_> {
    /// Lists the selected objects of `resource`, omitting those without metrics.
    ///
    /// # Errors
    /// 400 for invalid selectors; store errors.
    pub async fn list(
        &self,
        resource: Resource<'_>,
        namespace: Option<&str>,
        query: &Query,
    ) -> Result<Page> {
        if Subject::of(resource) == Subject::Workload {
            let selection = Selection::parse(resource.kind, namespace, query)?;
            let mut page = Page::at(self.registry.storage().fresh().await?);
            let with_history = query.flag("history");
            page.entries = self.workloads(resource, namespace, with_history).await?;
            page.entries
                .retain(|entry| selection.matches(resource.kind, entry));
            return Ok(page);
        }
        let things = self.things(resource)?;
        // Labels and fields are those of the pod or node.
        let selection = Selection::parse(&things.kind, namespace, query)?;
        let revision = self.registry.storage().fresh().await?;
        let (snapshot, ..) = things.cache.snapshot_and_cursor();
        let within = selection.key_prefix();
        let found = selection.within(&things.kind, &snapshot, &within);
        let found: Vec<&Arc<Entry>> = found.collect();
        let mut page = Page::at(revision);
        page.entries = self.measure(resource, &things, &found).await?;
        Ok(page)
    }

    /// Gets one object.
    ///
    /// # Errors
    /// 404 if it does not exist or has no metrics.
    pub async fn get(&self, resource: Resource<'_>, key: &ObjectKey) -> Result<Arc<Entry>> {
        if Subject::of(resource) == Subject::Workload {
            let namespace = key.as_str().split_once('/').map(|(namespace, _)| namespace);
            let all = self.workloads(resource, namespace, false).await?;
            let found = all.into_iter().find(|entry| entry.key == *key);
            return found.ok_or_else(|| resource.not_found(crate::resources::name_of(key)));
        }
        let things = self.things(resource)?;
        let found = self.registry.get(things.resource(), key).await;
        let found = found.map_err(|error| match error.code {
            404 => resource.not_found(crate::resources::name_of(key)),
            _ => error,
        })?;
        let mut measured = self.measure(resource, &things, &[&found]).await?;
        measured
            .pop()
            .ok_or_else(|| resource.not_found(found.name()))
    }

    /// Queries every node, because any of them can report calls to or from the namespace.
    async fn workloads(
        &self,
        resource: Resource<'_>,
        namespace: Option<&str>,
        with_history: bool,
    ) -> Result<Vec<Arc<Entry>>> {
        let nodes = self.things(resource)?.cache.snapshot();
        let nodes: Vec<String> = nodes.values().map(|node| node.name().to_owned()).collect();
        let asked = Vec::from_iter(nodes.iter().filter(|_| with_history).cloned());
        let (reports, past) = tokio::join!(
            self.figures.traffic.of(self.registry, self.client, nodes),
            self.figures.history.of(self.registry, self.client, asked),
        );
        let now = jiff::Timestamp::now();
        let current = traffic::workloads(reports.values().map(Arc::as_ref), namespace, now);
        let mut entries = Vec::new();
        for object in history::extend(current, past.values().map(Arc::as_ref), namespace, now) {
            let metadata = &object.current.metadata;
            let name = metadata.name.as_deref().unwrap_or_default();
            let key = ObjectKey::new(metadata.namespace.as_deref(), name);
            let json = json(&object)?.into();
            entries.push(Arc::new(Entry::of(resource.kind, key, 0, json)));
        }
        entries.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        Ok(entries)
    }

    /// The core kind that determines which nodes are queried.
    fn things(&self, resource: Resource<'_>) -> Result<ServedResource> {
        let plural = match Subject::of(resource) {
            Subject::PodUsage | Subject::PodTraffic => "pods",
            Subject::NodeUsage | Subject::Workload => "nodes",
        };
        let row = self.registry.resource("", "v1", plural);
        row.ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))
    }

    async fn measure(
        &self,
        resource: Resource<'_>,
        things: &ServedResource,
        found: &[&Arc<Entry>],
    ) -> Result<Vec<Arc<Entry>>> {
        let pods = things.kind.names.namespaced;
        let node = |entry: &Entry| match pods {
            true => {
                let attrs = entry.attrs(&things.kind);
                let field = attrs.fields.iter().find(|(label, _)| label == NODE_NAME);
                field.map(|(_, node)| node.clone()).unwrap_or_default()
            }
            false => entry.name().to_owned(),
        };
        let mut nodes: BTreeSet<String> = found.iter().map(|entry| node(entry)).collect();
        // Skip unscheduled pods.
        nodes.remove("");
        let (registry, client) = (self.registry, self.client);
        let (usage, traffic) = match Subject::of(resource) {
            Subject::PodTraffic => (
                HashMap::new(),
                self.figures.traffic.of(registry, client, nodes).await,
            ),
            _ => (
                self.figures.usage.of(registry, client, nodes).await,
                HashMap::new(),
            ),
        };
        let mut entries = Vec::with_capacity(found.len());
        for entry in found {
            let node = node(entry);
            let json = match (usage.get(&node), traffic.get(&node)) {
                (Some(summary), _) if pods => pod(things, entry, summary)?,
                (Some(summary), _) => Some(of_node(things, entry, summary)?),
                (_, Some(traffic)) => Some(pod_traffic(things, entry, traffic)?),
                (None, None) => None,
            };
            if let Some(json) = json {
                let key = entry.key.clone();
                entries.push(Arc::new(Entry::of(resource.kind, key, 0, json.into())));
            }
        }
        Ok(entries)
    }
}

/// The metadata of a metrics object, derived from its pod or node.
fn metadata(things: &ServedResource, entry: &Entry) -> ObjectMeta {
    let labels = entry.attrs(&things.kind).labels.clone();
    let namespace = Some(entry.namespace()).filter(|n| !n.is_empty());
    ObjectMeta {
        name: Some(entry.name().to_owned()),
        namespace: namespace.map(str::to_owned),
        creation_timestamp: Some(Time(jiff::Timestamp::now())),
        labels: Some(labels).filter(|labels| !labels.is_empty()),
        ..ObjectMeta::default()
    }
}

fn of_node(things: &ServedResource, entry: &Entry, summary: &Summary) -> Result<Vec<u8>> {
    let node = &summary.node;
    json(&NodeMetrics::new(
        metadata(things, entry),
        node.at,
        node.window.clone(),
        node.usage.clone(),
    ))
}

fn pod(things: &ServedResource, entry: &Entry, summary: &Summary) -> Result<Option<Vec<u8>>> {
    let key = (entry.namespace().to_owned(), entry.name().to_owned());
    let Some(pod) = summary.pods.get(&key) else {
        return Ok(None);
    };
    let metrics = PodMetrics::new(
        metadata(things, entry),
        pod.measured.at,
        pod.measured.window.clone(),
        pod.containers.clone(),
    );
    json(&metrics).map(Some)
}

fn pod_traffic(things: &ServedResource, entry: &Entry, traffic: &Traffic) -> Result<Vec<u8>> {
    json(&PodTraffic {
        kind: PodTraffic::KIND.to_owned(),
        api_version: PodTraffic::API_VERSION.to_owned(),
        metadata: metadata(things, entry),
        timestamp: Time(jiff::Timestamp::now()),
        requests_per_second: traffic.pod_rate(entry.namespace(), entry.name()),
    })
}

fn json(object: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(object).map_err(ApiError::internal)
}
