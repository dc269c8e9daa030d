//! Reads an application's Service and Ingress, and plans the writes to them. What no release has set stays.

use std::collections::BTreeMap;

use euston_api::ingress::TLS_ACME;
use euston_api::release::{APPLICATION, annotate};
use euston_gateway::annotations::{
    self, AUTH_URL, BASIC_AUTH_SECRET, Defaults, FROM_PROJECT, NGINX,
};
use euston_gateway::model;
use euston_gateway::policy::{HttpsOnly, Policy};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Map, Value, json};

use crate::exposure::{Exposure, Https, NodePort, PREFIX, tls_secret};
use crate::ports::{self, HttpProtocol};

/// The fields of a Service that publish it, or are valid only then.
const EXTERNAL_FIELDS: [&str; 7] = [
    "allocateLoadBalancerNodePorts",
    "externalIPs",
    "externalTrafficPolicy",
    "healthCheckNodePort",
    "loadBalancerClass",
    "loadBalancerIP",
    "loadBalancerSourceRanges",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Service,
    Ingress,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Service => "Service",
            Self::Ingress => "Ingress",
        }
    }

    /// The group and the plural.
    pub fn resource(self) -> (&'static str, &'static str) {
        match self {
            Self::Service => ("", "services"),
            Self::Ingress => ("networking.k8s.io", "ingresses"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Patch,
    Delete,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    pub kind: Kind,
    pub action: Action,
    /// The object. For a patch, a JSON merge patch with its kind, name and resource version.
    pub body: Value,
}

/// An object that a release needs has another owner.
#[derive(Debug, thiserror::Error)]
#[error("{} {} exists and was not created by `euston deploy`; delete it or use --name", .0.name(), .1)]
pub struct Occupied(Kind, String);

/// The Service and the Ingress of an application.
#[derive(Clone, Debug)]
pub struct Objects {
    name: String,
    /// Null if it has none.
    pub service: Value,
    /// Null if it has none.
    pub ingress: Value,
    /// The kinds of which an object has its name, but not its label.
    occupied: Vec<Kind>,
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn port(number: &Value) -> Option<u16> {
    number.as_u64()?.try_into().ok().filter(|port| *port != 0)
}

fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(all) = object.as_object_mut() {
        all.retain(|key, _| !fields.contains(&key.as_str()));
    }
}

impl Objects {
    /// Takes the objects that have the application's name, or nulls.
    pub fn new(name: &str, service: Value, ingress: Value) -> Self {
        let mut occupied = Vec::new();
        let mut own = |kind, object: Value| {
            if object.is_null() || object["metadata"]["labels"][APPLICATION] == name {
                return object;
            }
            occupied.push(kind);
            Value::Null
        };
        Self {
            name: name.to_owned(),
            service: own(Kind::Service, service),
            ingress: own(Kind::Ingress, ingress),
            occupied,
        }
    }

    /// What they do now, without the annotations that were added with kubectl.
    pub fn exposure(&self) -> Exposure {
        let (service, ingress) = (&self.service["spec"], &self.ingress["spec"]);
        let is_published = matches!(service["type"].as_str(), Some("NodePort" | "LoadBalancer"))
            || !items(&service["externalIPs"]).is_empty();
        let hosts = items(&ingress["rules"]).iter();
        let (mut gateway, _) = self.annotations();
        gateway.retain(|key, _| key.starts_with(PREFIX));
        Exposure {
            port: port(&service["ports"][0]["targetPort"]).or(port(&service["ports"][0]["port"])),
            protocol: HttpProtocol::of(&self.service),
            node_port: match is_published {
                true => NodePort::Any,
                false => NodePort::Closed,
            },
            domains: hosts
                .map(|rule| rule["host"].as_str().unwrap_or_default().to_owned())
                .collect(),
            https: match items(&ingress["tls"]) {
                [] => Https::Off,
                _ if self.ingress["metadata"]["annotations"][TLS_ACME] == "true" => Https::Acme,
                _ => Https::Secret,
            },
            gateway,
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn node_port(&self) -> Option<u16> {
        port(&self.service["spec"]["ports"][0]["nodePort"])
    }

    /// The Ingress's annotations: those of a release, and the others.
    fn annotations(&self) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
        let all = &self.ingress["metadata"]["annotations"];
        let own = all[FROM_PROJECT].as_str().unwrap_or_default();
        let all = all.as_object().into_iter().flatten();
        all.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
            .partition(|(key, _)| own.split(',').any(|one| one == key))
    }

    /// The effect of the annotations that were added with kubectl.
    pub(crate) fn added_policy(&self) -> Policy {
        let meta = ObjectMeta {
            namespace: self.ingress["metadata"]["namespace"]
                .as_str()
                .map(str::to_owned),
            annotations: Some(self.annotations().1),
            ..ObjectMeta::default()
        };
        annotations::read(model::Kind::Ingress, &meta, Defaults::Euston).policy
    }

    /// Whether such an annotation refuses some clients altogether.
    pub fn has_added_restriction(&self) -> bool {
        let policy = self.added_policy();
        policy.unenforced.is_some()
            || policy.basic_auth.is_some()
            || policy.external_auth.is_some()
            || !(policy.allowed_sources.is_empty() && policy.denied_sources.is_empty())
    }

    /// Changes `wanted` so that it neither deletes nor bypasses what was added with kubectl.
    pub(crate) fn respect_additions(&self, wanted: &mut Exposure) {
        let policy = self.added_policy();
        let has_limit = !policy.rates.is_empty()
            || policy.concurrency.is_some()
            || policy.body_bytes_max.is_some()
            || policy.https_only == HttpsOnly::Always;
        if self.has_added_restriction() {
            wanted.default_domains(&self.exposure());
            wanted.node_port = NodePort::Closed;
        } else if has_limit && !wanted.domains.is_empty() && wanted.node_port == NodePort::Any {
            wanted.node_port = NodePort::Closed;
        }
    }

    /// The objects with another exposure. `resets` also undoes changes by kubectl to ports, selector and rules. A new node port
    /// gets the number `preferred`.
    pub fn with(&self, wanted: &Exposure, resets: bool, preferred: Option<u16>) -> Self {
        let mut next = self.clone();
        match wanted.port {
            Some(port) => next.set_service(port, wanted, resets, preferred),
            None => next.service = Value::Null,
        }
        if wanted.port.is_some() && !wanted.domains.is_empty() {
            let port = |of: &Self| of.service["spec"]["ports"][0]["port"].clone();
            next.set_rules(wanted, &port(&next), resets || port(self) != port(&next));
            next.set_annotations(wanted);
        } else if !self.has_added_restriction() {
            next.ingress = Value::Null;
        }
        next
    }

    fn empty(&self, api_version: &str, kind: Kind) -> Value {
        let labels = json!({APPLICATION: self.name, "app": self.name});
        json!({"apiVersion": api_version, "kind": kind.name(), "metadata": {"name": self.name, "labels": labels}})
    }

    fn set_service(&mut self, port: u16, wanted: &Exposure, resets: bool, preferred: Option<u16>) {
        let (live, number) = (self.exposure(), self.node_port());
        if self.service.is_null() {
            self.service = self.empty("v1", Kind::Service);
        }
        if resets || (live.port, live.protocol) != (Some(port), wanted.protocol) {
            self.service["spec"]["selector"] = json!({APPLICATION: self.name});
            ports::set(&mut self.service, port, wanted.protocol);
        }
        let spec = &mut self.service["spec"];
        let number = match wanted.node_port {
            NodePort::Fixed(number) => Some(number),
            NodePort::Any if live.has_node_port() && !resets && number.is_none() => return,
            NodePort::Any => number.or(preferred),
            NodePort::Closed => {
                spec["type"] = json!("ClusterIP");
                remove(spec, &EXTERNAL_FIELDS);
                let ports = spec["ports"].as_array_mut().into_iter().flatten();
                return ports.for_each(|port| remove(port, &["nodePort"]));
            }
        };
        // A load balancer has a node port too, and may restrict its clients.
        if spec["type"] != "LoadBalancer" {
            spec["type"] = json!("NodePort");
        }
        if let Some(number) = number {
            spec["ports"][0]["nodePort"] = json!(number);
        }
    }

    fn set_rules(&mut self, wanted: &Exposure, port: &Value, resets: bool) {
        let live = self.exposure();
        if !resets && (&live.domains, live.https) == (&wanted.domains, wanted.https) {
            return;
        }
        if self.ingress.is_null() {
            self.ingress = self.empty("networking.k8s.io/v1", Kind::Ingress);
        }
        let backend = json!({"service": {"name": self.name, "port": {"number": port}}});
        let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
        let rules = wanted.domains.iter();
        let spec = &mut self.ingress["spec"];
        spec["rules"] = rules
            .map(|host| json!({"host": host, "http": http}))
            .collect();
        match wanted.https {
            Https::Off => remove(spec, &["tls"]),
            _ => {
                spec["tls"] =
                    json!([{"hosts": wanted.domains, "secretName": tls_secret(&self.name)}])
            }
        }
        annotate(
            &mut self.ingress,
            TLS_ACME,
            (wanted.https == Https::Acme).then_some("true"),
        );
    }

    fn set_annotations(&mut self, wanted: &Exposure) {
        let mut all = wanted.gateway.clone();
        // A node before 0.3.0 ignores Euston's annotations for authentication, but refuses requests for these.
        if let Some(secret) = wanted.gateway.get(BASIC_AUTH_SECRET) {
            all.insert(format!("{NGINX}auth-type"), "basic".to_owned());
            all.insert(format!("{NGINX}auth-secret"), secret.clone());
        }
        if let Some(url) = wanted.gateway.get(AUTH_URL) {
            all.insert(format!("{NGINX}auth-url"), url.clone());
        }
        for key in self.annotations().0.keys() {
            annotate(&mut self.ingress, key, None);
        }
        for (key, value) in &all {
            annotate(&mut self.ingress, key, Some(value));
        }
        let keys = (!all.is_empty()).then(|| Vec::from_iter(all.into_keys()).join(","));
        annotate(&mut self.ingress, FROM_PROJECT, keys.as_deref());
    }

    /// The writes that lead to `next`, in order.
    ///
    /// # Errors
    /// If one would replace an object that is not the application's.
    pub fn writes_to(&self, next: &Self) -> Result<Vec<Write>, Occupied> {
        let mut writes = Vec::new();
        for (kind, before, after) in [
            (Kind::Service, &self.service, &next.service),
            (Kind::Ingress, &self.ingress, &next.ingress),
        ] {
            let (action, body) = match (before, after) {
                _ if before == after => continue,
                _ if self.occupied.contains(&kind) => {
                    return Err(Occupied(kind, self.name.clone()));
                }
                (Value::Null, _) => (Action::Create, after.clone()),
                (_, Value::Null) => (Action::Delete, before.clone()),
                _ => {
                    let mut patch = merge_patch(before, after);
                    patch["kind"] = json!(kind.name());
                    for field in ["name", "resourceVersion"] {
                        patch["metadata"][field] = before["metadata"][field].clone();
                    }
                    (Action::Patch, patch)
                }
            };
            writes.push(Write { kind, action, body });
        }
        Ok(writes)
    }
}

/// The patch of RFC 7396 that turns `before` into `after`.
fn merge_patch(before: &Value, after: &Value) -> Value {
    let (Some(old), Some(new)) = (before.as_object(), after.as_object()) else {
        return after.clone();
    };
    let changed = old
        .keys()
        .chain(new.keys())
        .filter(|key| before[key] != after[key]);
    Map::from_iter(changed.map(|key| (key.clone(), merge_patch(&before[key], &after[key])))).into()
}
