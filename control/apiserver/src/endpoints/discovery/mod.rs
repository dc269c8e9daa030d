//! Aggregated and legacy discovery, and `/version`. Follows
//! <https://kubernetes.io/docs/concepts/overview/kubernetes-api/#discovery-api>.

pub mod documents;
mod snapshot;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use axum::response::Response;
use bytes::Bytes;
use euston_api::storage_version::storage_version_hash;
use euston_custom::definition::sorted_versions;
use euston_model::kind::Kind;
use euston_protobuf::envelope;
use http::header::{ACCEPT, ETAG, IF_NONE_MATCH};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::codec::negotiate::{self, Encoding};
use super::codec::{protobuf, respond};
use crate::aggregate::Version;

pub use snapshot::DiscoveryCache;

/// The major and minor Kubernetes version of this API.
pub const VERSION: (&str, &str) = ("1", "37");
/// The full Kubernetes version, with Euston's version as build metadata.
pub const GIT_VERSION: &str = concat!("v1.37.0+euston-", env!("CARGO_PKG_VERSION"));

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

struct Document {
    body: Bytes,
    etag: String,
    content_type: &'static str,
}

impl Document {
    fn new(value: &Value, content_type: &'static str) -> Self {
        Self::of(value.to_string().into(), content_type)
    }

    /// The same in protobuf; `None` for a document that has no such form.
    fn protobuf(value: &Value) -> Option<Self> {
        let kind = value["kind"].as_str()?;
        let body = protobuf::body("v1", kind, value.to_string().as_bytes()).ok()?;
        Some(Self::of(body.into(), envelope::MEDIA_TYPE))
    }

    fn of(body: Bytes, content_type: &'static str) -> Self {
        let digest = Sha256::digest(&body);
        let hex = hex::encode(&digest[..16]);
        Document {
            body,
            etag: format!("\"{hex}\""),
            content_type,
        }
    }
}

/// Groups in the order of discovery, with the kinds of each version.
type Groups<'k> = Vec<(&'k str, BTreeMap<&'k str, Vec<&'k Kind>>)>;

/// The legacy documents by path.
struct Legacy {
    json: BTreeMap<String, Document>,
    protobuf: BTreeMap<String, Document>,
}

/// The discovery documents for one generation of the table. Each form is built on its first request.
pub struct Discovery {
    kinds: Vec<Arc<Kind>>,
    others: Vec<Version>,
    aggregated_core: OnceLock<Document>,
    aggregated_named: OnceLock<Document>,
    legacy: OnceLock<Legacy>,
}

impl Discovery {
    /// Describes the local kinds and the aggregated versions in `others`.
    pub fn new<'k>(kinds: impl Iterator<Item = &'k Arc<Kind>>, others: &[Version]) -> Self {
        Discovery {
            kinds: kinds.cloned().collect(),
            others: others.to_vec(),
            aggregated_core: OnceLock::new(),
            aggregated_named: OnceLock::new(),
            legacy: OnceLock::new(),
        }
    }

    fn groups(&self) -> Groups<'_> {
        let mut groups: BTreeMap<&str, BTreeMap<&str, Vec<&Kind>>> = BTreeMap::new();
        for kind in &self.kinds {
            let names = &kind.names;
            groups
                .entry(&names.group)
                .or_default()
                .entry(&names.version)
                .or_default()
                .push(kind);
        }
        for other in &self.others {
            let versions = groups.entry(&other.group).or_default();
            versions.entry(&other.version).or_default();
        }
        // kubectl resolves a bare resource name to the first group that has it, and many operators define `databases`.
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(group, _)| *group == euston_data::names::GROUP);
        groups
    }

    fn aggregated(&self, core: bool) -> &Document {
        let (slot, others) = match core {
            true => (&self.aggregated_core, &[][..]),
            false => (&self.aggregated_named, &self.others[..]),
        };
        slot.get_or_init(|| {
            let mut groups = self.groups();
            groups.retain(|(group, _)| group.is_empty() == core);
            Document::new(&aggregated(&groups, others), AGGREGATED)
        })
    }

    fn legacy(&self) -> &Legacy {
        self.legacy.get_or_init(|| self.build_legacy())
    }

    fn build_legacy(&self) -> Legacy {
        let mut json = BTreeMap::new();
        let mut protobuf = BTreeMap::new();
        let mut add = |path: String, value: Value| {
            if let Some(document) = Document::protobuf(&value) {
                protobuf.insert(path.clone(), document);
            }
            json.insert(path, Document::new(&value, "application/json"));
        };
        add(
            "/api".to_owned(),
            json!({ "kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": [] }),
        );
        let mut api_groups = Vec::new();
        for (group, versions) in &self.groups() {
            let order = sorted_versions(versions.keys().copied());
            for (version, kinds) in versions {
                let (path, group_version) = if group.is_empty() {
                    (format!("/api/{version}"), (*version).to_owned())
                } else {
                    (
                        format!("/apis/{group}/{version}"),
                        format!("{group}/{version}"),
                    )
                };
                // Aggregated servers serve their own resource lists.
                if !kinds.is_empty() {
                    add(path, resource_list(&group_version, kinds));
                }
            }
            if group.is_empty() {
                continue;
            }
            let listed: Vec<Value> = order
                .iter()
                .map(|v| json!({ "groupVersion": format!("{group}/{v}"), "version": v }))
                .collect();
            let api_group = json!({
                "kind": "APIGroup",
                "apiVersion": "v1",
                "name": group,
                "versions": listed,
                "preferredVersion": listed.first(),
            });
            add(format!("/apis/{group}"), api_group.clone());
            api_groups.push(api_group);
        }
        add(
            "/apis".to_owned(),
            json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": api_groups }),
        );
        Legacy { json, protobuf }
    }

    /// The response for `/`: a list of paths.
    pub fn index(&self) -> Response {
        const OTHERS: [&str; 7] = [
            "/healthz",
            "/livez",
            "/metrics",
            "/openapi/v2",
            "/openapi/v3",
            "/readyz",
            "/version",
        ];
        let documents = self.legacy().json.keys().map(String::as_str);
        let paths: Vec<&str> = documents.chain(OTHERS).collect();
        respond::json(StatusCode::OK, json!({ "paths": paths }).to_string())
    }

    /// The discovery document at a path, if there is one.
    pub fn respond(&self, path: &str, headers: &HeaderMap) -> Option<Response> {
        let path = path.trim_end_matches('/');
        if !path.starts_with("/api") {
            return None;
        }
        let document = if matches!(path, "/api" | "/apis") && wants_aggregated(headers) {
            self.aggregated(path == "/api")
        } else {
            let Legacy { json, protobuf } = self.legacy();
            match negotiate::plain(headers) {
                Encoding::Json => json.get(path)?,
                Encoding::Protobuf => protobuf.get(path).or_else(|| json.get(path))?,
            }
        };
        let known = headers.get(IF_NONE_MATCH).and_then(|v| v.to_str().ok());
        let mut response = if known == Some(document.etag.as_str()) {
            respond::typed(
                StatusCode::NOT_MODIFIED,
                document.content_type,
                Bytes::new(),
            )
        } else {
            respond::typed(StatusCode::OK, document.content_type, document.body.clone())
        };
        respond::header(&mut response, ETAG, &document.etag);
        respond::header(&mut response, http::header::VARY, "Accept");
        Some(response)
    }
}

/// Whether the client accepts the stable version of aggregated discovery. It takes precedence over
/// plain JSON, wherever it appears in the header.
fn wants_aggregated(headers: &HeaderMap) -> bool {
    headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|v| v.to_str().ok())
        .any(|accept| {
            accept.split(',').any(|clause| {
                let mut parts = clause.split(';').map(str::trim);
                let all: Vec<&str> = parts.by_ref().collect();
                all.contains(&"g=apidiscovery.k8s.io")
                    && all.contains(&"v=v2")
                    && all.contains(&"as=APIGroupDiscoveryList")
            })
        })
}

fn resource_list(group_version: &str, kinds: &[&Kind]) -> Value {
    let mut resources = Vec::new();
    for kind in kinds {
        let names = &kind.names;
        let mut resource = json!({
            "name": names.plural,
            "singularName": names.singular,
            "namespaced": names.namespaced,
            "kind": names.kind,
            "verbs": kind.verbs,
        });
        if !names.short.is_empty() {
            resource["shortNames"] = json!(names.short);
        }
        if !names.categories.is_empty() {
            resource["categories"] = json!(names.categories);
        }
        if kind.is_stored() {
            let version = kind.stored_in();
            resource["storageVersionHash"] = json!(storage_version_hash(&version, &names.kind));
        }
        resources.push(resource);
        for sub in &kind.subresources {
            let mut resource = json!({
                "name": format!("{}/{}", names.plural, sub.name()),
                "singularName": "",
                "namespaced": names.namespaced,
                "kind": sub.foreign_kind().map_or(names.kind.as_str(), |(_, _, kind)| kind),
                "verbs": sub.verbs(),
            });
            if let Some((group, version, _)) = sub.foreign_kind() {
                resource["group"] = json!(group);
                resource["version"] = json!(version);
            }
            resources.push(resource);
        }
    }
    json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": group_version,
        "resources": resources,
    })
}

fn aggregated(groups: &Groups<'_>, others: &[Version]) -> Value {
    let items: Vec<Value> = groups
        .iter()
        .map(|(group, versions)| {
            let order = sorted_versions(versions.keys().copied());
            let versions: Vec<Value> = order
                .into_iter()
                .filter_map(|version| Some((version, versions.get(version)?)))
                .map(|(version, kinds)| {
                    let mut others = others.iter();
                    let other = others.find(|o| (&*o.group, &*o.version) == (*group, version));
                    let (resources, is_known) = match other {
                        None => (kinds.iter().map(|k| aggregated_resource(k)).collect(), true),
                        Some(other) => (others_resources(other), other.resources.is_some()),
                    };
                    let freshness = if is_known { "Current" } else { "Stale" };
                    let mut listed = json!({ "version": version, "freshness": freshness });
                    listed["resources"] = Value::Array(resources);
                    listed
                })
                .collect();
            let mut meta = json!({ "creationTimestamp": null });
            if !group.is_empty() {
                meta["name"] = json!(group);
            }
            Value::from_iter([("metadata", meta), ("versions", versions.into())])
        })
        .collect();
    let mut list = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
    });
    // `json!` would copy them.
    list["items"] = items.into();
    list
}

/// Converts an aggregated server's resource list to the aggregated discovery format.
fn others_resources(version: &Version) -> Vec<Value> {
    let list = version.resources.as_ref().map(|list| &list.resources);
    let mut told: Vec<(&str, Value)> = Vec::new();
    for resource in list.into_iter().flatten() {
        let kind = json!({
            "group": resource.group.as_ref().unwrap_or(&version.group),
            "version": resource.version.as_ref().unwrap_or(&version.version),
            "kind": resource.kind,
        });
        let scope = if resource.namespaced {
            "Namespaced"
        } else {
            "Cluster"
        };
        let (name, below) = match resource.name.split_once('/') {
            Some((name, below)) => (name, Some(below)),
            None => (resource.name.as_str(), None),
        };
        let at = told.iter().position(|(known, _)| *known == name);
        let at = at.unwrap_or_else(|| {
            // Metrics APIs list subresources without their parent, such as `pods/http_requests`.
            let nothing = json!({ "group": "", "version": "", "kind": "" });
            let of = json!({
                "resource": name, "scope": scope, "responseKind": nothing, "singularResource": "", "verbs": [],
            });
            told.push((name, of));
            told.len() - 1
        });
        let of = &mut told[at].1;
        if let Some(below) = below {
            let sub =
                json!({ "subresource": below, "responseKind": kind, "verbs": resource.verbs });
            match of["subresources"].as_array_mut() {
                Some(subs) => subs.push(sub),
                None => of["subresources"] = json!([sub]),
            }
            continue;
        }
        of["scope"] = json!(scope);
        of["responseKind"] = kind;
        of["singularResource"] = json!(resource.singular_name);
        of["verbs"] = json!(resource.verbs);
        for (field, texts) in [
            ("shortNames", &resource.short_names),
            ("categories", &resource.categories),
        ] {
            if let Some(texts) = texts {
                of[field] = json!(texts);
            }
        }
    }
    told.into_iter().map(|(_, of)| of).collect()
}

fn aggregated_resource(kind: &Kind) -> Value {
    let names = &kind.names;
    let own = (
        names.group.as_str(),
        names.version.as_str(),
        names.kind.as_str(),
    );
    let response_kind = |(group, version, kind): (&str, &str, &str)| json!({ "group": group, "version": version, "kind": kind });
    let mut resource = json!({
        "resource": names.plural,
        "responseKind": response_kind(own),
        "scope": if names.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": names.singular,
        "verbs": kind.verbs,
    });
    if !names.short.is_empty() {
        resource["shortNames"] = json!(names.short);
    }
    if !names.categories.is_empty() {
        resource["categories"] = json!(names.categories);
    }
    if !kind.subresources.is_empty() {
        let subs: Vec<Value> = kind
            .subresources
            .iter()
            .map(|sub| {
                json!({
                    "subresource": sub.name(),
                    "responseKind": response_kind(sub.foreign_kind().unwrap_or(own)),
                    "verbs": sub.verbs(),
                })
            })
            .collect();
        resource["subresources"] = subs.into();
    }
    resource
}

/// The response for `/version`.
pub fn version() -> Response {
    let version = json!({
        "major": VERSION.0,
        "minor": VERSION.1,
        "gitVersion": GIT_VERSION,
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none (Rust)",
        "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, go_arch()),
    });
    respond::json(StatusCode::OK, version.to_string())
}

fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_told_of_below_what_they_are_about() {
        let resource = |name: &str, verb: &str| json!({ "name": name, "singularName": "", "namespaced": true, "kind": "K", "verbs": [verb] });
        let list = json!({ "groupVersion": "a/v1", "resources": [
            resource("things/status", "get"), resource("things", "list"), resource("pods/requests", "get"),
        ] });
        let version = Version {
            group: "a".to_owned(),
            version: "v1".to_owned(),
            resources: Some(serde_json::from_value(list).unwrap()),
        };
        let told = others_resources(&version);
        let got = |at: usize| {
            let of = &told[at];
            (
                of["resource"].as_str().unwrap(),
                of["responseKind"]["kind"].as_str().unwrap(),
                of["verbs"].as_array().unwrap().len(),
                of["subresources"][0]["subresource"].as_str().unwrap(),
            )
        };
        assert_eq!(told.len(), 2);
        assert_eq!(got(0), ("things", "K", 1, "status"));
        assert_eq!(got(1), ("pods", "", 0, "requests"));
    }
}
