//! A model of the API server: what controllers rely on, and nothing else. No defaults, no validation.

use std::collections::BTreeMap;
use std::sync::Arc;

use euston_api::selector::{FieldSelector, LabelSelector};
use jiff::Timestamp;
use serde_json::{Value, json};

/// Namespace and name.
pub(super) type Key = (String, String);

/// The creation, update or deletion of one object.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) revision: u64,
    pub(super) resource: String,
    pub(super) event: &'static str,
    pub(super) object: Arc<Value>,
}

/// All objects and the complete change log.
#[derive(Debug, Default)]
pub(super) struct State {
    /// The cluster time.
    pub(super) now: Timestamp,
    pub(super) truth: Timestamp,
    /// Of the nodes' clocks from the true time.
    pub(super) node_skew: jiff::SignedDuration,
    pub(super) objects: BTreeMap<String, BTreeMap<Key, Arc<Value>>>,
    pub(super) log: Vec<Change>,
    made: u64,
}

/// The resource, namespace, name and subresource of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) name: Option<String>,
    pub(super) sub: Option<String>,
}

impl Target {
    /// Reads `/apis/GROUP/VERSION/namespaces/NS/RESOURCE/NAME/SUB`.
    pub(super) fn of(path: &str) -> Self {
        let mut parts = path.split('/').filter(|part| !part.is_empty());
        let skip = if parts.next() == Some("api") { 1 } else { 2 };
        let mut parts = parts.skip(skip).map(str::to_owned);
        let mut resource = parts.next().unwrap_or_default();
        let mut name = parts.next();
        let mut sub = parts.next();
        let mut namespace = String::new();
        if resource == "namespaces" && sub.is_some() {
            namespace = name.take().unwrap();
            resource = sub.take().unwrap();
            name = parts.next();
            sub = parts.next();
        }
        Self {
            resource,
            namespace,
            name,
            sub,
        }
    }
}

/// An error response: status code and reason.
#[derive(Debug)]
pub(super) struct Refusal(pub(super) u16, pub(super) &'static str);

pub(super) type ApiResult = Result<Arc<Value>, Refusal>;

const CONFLICT: Refusal = Refusal(409, "Conflict");
const NOT_FOUND: Refusal = Refusal(404, "NotFound");

/// Like `Value::pointer`, for paths without escapes, and so without allocations.
pub(super) fn at<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('/')
        .skip(1)
        .try_fold(object, |value, step| match value {
            Value::Object(fields) => fields.get(step),
            Value::Array(items) => items.get(step.parse::<usize>().ok()?),
            _ => None,
        })
}

pub(super) fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    at(object, path).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn number(object: &Value, path: &str) -> i64 {
    at(object, path).and_then(Value::as_i64).unwrap_or_default()
}

/// The uid of an object's controller.
pub(super) fn owner(object: &Value) -> &str {
    let owners = at(object, "/metadata/ownerReferences").and_then(Value::as_array);
    let mut owners = owners.into_iter().flatten();
    let controller = owners.find(|owner| owner["controller"] == true);
    controller.map_or("", |owner| text(owner, "/uid"))
}

impl State {
    pub(super) fn revision(&self) -> u64 {
        self.log.len() as u64 + 1
    }

    pub(super) fn list(&self, resource: &str) -> impl Iterator<Item = &Arc<Value>> {
        self.objects
            .get(resource)
            .into_iter()
            .flat_map(|all| all.values())
    }

    pub(super) fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<&Arc<Value>> {
        let key = (namespace.to_owned(), name.to_owned());
        self.objects.get(resource)?.get(&key)
    }

    /// Stores an object, or removes it for `None`.
    fn commit(&mut self, resource: &str, key: Key, object: Option<Value>) -> Arc<Value> {
        let revision = self.revision() + 1;
        let all = self.objects.entry(resource.to_owned()).or_default();
        let before = all.remove(&key);
        let event = match (&before, &object) {
            (None, _) => "ADDED",
            (_, Some(_)) => "MODIFIED",
            _ => "DELETED",
        };
        let stays = object.is_some();
        let mut last = object.unwrap_or_else(|| (*before.unwrap()).clone());
        last["metadata"]["resourceVersion"] = revision.to_string().into();
        let last = Arc::new(last);
        if stays {
            all.insert(key, last.clone());
        }
        self.log.push(Change {
            revision,
            resource: resource.to_owned(),
            event,
            object: last.clone(),
        });
        last
    }

    pub(super) fn create(&mut self, target: &Target, mut object: Value) -> ApiResult {
        self.made += 1;
        let mut name = text(&object, "/metadata/name").to_owned();
        if name.is_empty() {
            name = format!(
                "{}{:05}",
                text(&object, "/metadata/generateName"),
                self.made
            );
        }
        let key = (target.namespace.clone(), name.clone());
        if self.get(&target.resource, &key.0, &key.1).is_some() {
            return Err(Refusal(409, "AlreadyExists"));
        }
        let meta = &mut object["metadata"];
        meta["name"] = name.into();
        if !target.namespace.is_empty() {
            meta["namespace"] = target.namespace.clone().into();
        }
        meta["uid"] = format!("uid-{}", self.made).into();
        meta["generation"] = 1.into();
        meta["creationTimestamp"] = euston_api::time::whole_seconds(self.now)
            .0
            .to_string()
            .into();
        // Always set `status`, so that an update without one is not seen as a change.
        let begin = target.resource == "pods";
        object["status"] = if begin {
            json!({"phase": "Pending"})
        } else {
            Value::Null
        };
        Ok(self.commit(&target.resource, key, Some(object)))
    }

    /// Changes an object under the preconditions that `wanted` carries; `change` makes the new one.
    pub(super) fn update(
        &mut self,
        target: &Target,
        preconditions: &Value,
        change: impl FnOnce(&mut Value),
    ) -> ApiResult {
        let name = target.name.clone().unwrap_or_default();
        let key = (target.namespace.clone(), name);
        let before = self
            .get(&target.resource, &key.0, &key.1)
            .ok_or(NOT_FOUND)?
            .clone();
        check(&before, preconditions)?;
        let mut after = (*before).clone();
        change(&mut after);
        let kept =
            "uid name namespace creationTimestamp resourceVersion generation deletionTimestamp";
        for field in kept.split(' ') {
            let meta = after["metadata"].as_object_mut().unwrap();
            match before["metadata"].get(field) {
                Some(value) => meta.insert(field.to_owned(), value.clone()),
                None => meta.remove(field),
            };
        }
        if *before == after {
            return Ok(before);
        }
        if before["spec"] != after["spec"] {
            after["metadata"]["generation"] = (number(&before, "/metadata/generation") + 1).into();
        }
        let goes = is_over(&target.resource, &after) && !is_held(&after);
        Ok(self.commit(&target.resource, key, Some(after).filter(|_| !goes)))
    }

    pub(super) fn delete(&mut self, target: &Target, options: &Value) -> ApiResult {
        let name = target.name.clone().unwrap_or_default();
        let key = (target.namespace.clone(), name);
        let before = self
            .get(&target.resource, &key.0, &key.1)
            .ok_or(NOT_FOUND)?
            .clone();
        check(&before, &options["preconditions"])?;
        // A running pod is removed only after its node confirms the termination.
        let runs = target.resource == "pods"
            && !text(&before, "/spec/nodeName").is_empty()
            && !matches!(text(&before, "/status/phase"), "Failed" | "Succeeded");
        if runs && options["gracePeriodSeconds"] != 0 {
            if before["metadata"]["deletionTimestamp"].is_string() {
                return Ok(before);
            }
            let mut ending = (*before).clone();
            ending["metadata"]["deletionTimestamp"] = self.now.to_string().into();
            return Ok(self.commit(&target.resource, key, Some(ending)));
        }
        if !is_held(&before) {
            return Ok(self.commit(&target.resource, key, None));
        }
        if is_over(&target.resource, &before) {
            return Ok(before);
        }
        let mut held = (*before).clone();
        held["metadata"]["deletionTimestamp"] = self.now.to_string().into();
        if target.resource == "pods" && !is_finished(&held) {
            // The node or the pod garbage collector would set this.
            held["status"]["phase"] = "Failed".into();
        }
        Ok(self.commit(&target.resource, key, Some(held)))
    }
}

/// Whether the object has finalizers.
pub(super) fn is_held(object: &Value) -> bool {
    let finalizers = at(object, "/metadata/finalizers").and_then(Value::as_array);
    finalizers.is_some_and(|finalizers| !finalizers.is_empty())
}

pub(super) fn is_finished(pod: &Value) -> bool {
    matches!(text(pod, "/status/phase"), "Failed" | "Succeeded")
}

/// Whether an object only waits for its finalizers.
fn is_over(resource: &str, object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
        && (resource != "pods" || is_finished(object))
}

fn check(object: &Value, preconditions: &Value) -> Result<(), Refusal> {
    for field in ["uid", "resourceVersion"] {
        let wanted = &preconditions[field];
        if wanted.is_string() && *wanted != object["metadata"][field] {
            return Err(CONFLICT);
        }
    }
    Ok(())
}

/// Which objects a list or watch asks for.
pub(super) struct Selection {
    pub(super) target: Target,
    labels: LabelSelector,
    fields: FieldSelector,
}

impl Selection {
    pub(super) fn new(target: Target, labels: &str, fields: &str) -> Self {
        Self {
            target,
            labels: LabelSelector::parse(labels).unwrap(),
            fields: FieldSelector::parse(fields).unwrap(),
        }
    }

    pub(super) fn has(&self, object: &Value) -> bool {
        let labelled = || {
            let labels = serde_json::from_value(object["metadata"]["labels"].clone());
            self.labels.matches(&labels.unwrap_or_default())
        };
        let field = |name: &str| {
            let path = format!("/{}", name.replace('.', "/"));
            at(object, &path).and_then(Value::as_str)
        };
        let namespace = &self.target.namespace;
        (namespace.is_empty() || text(object, "/metadata/namespace") == namespace)
            && (self.labels.is_everything() || labelled())
            && self.fields.matches(field)
    }
}

/// RFC 7396, and of strategic merge patches the directive that takes members out of a list.
pub(super) fn merge(into: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else {
        *into = patch.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (name, value) in fields {
        if let Some(list) = name.strip_prefix("$deleteFromPrimitiveList/") {
            let gone = value.as_array().unwrap();
            if let Some(list) = into.get_mut(list).and_then(Value::as_array_mut) {
                list.retain(|member| !gone.contains(member));
            }
        } else if value.is_null() {
            into.as_object_mut().unwrap().remove(name);
        } else if name == "conditions"
            && let Some(new) = value.as_array()
            && let Some(known) = into.get_mut(name).and_then(Value::as_array_mut)
        {
            // Conditions are merged by type.
            for condition in new {
                match known.iter_mut().find(|k| k["type"] == condition["type"]) {
                    Some(known) => merge(known, condition),
                    None => known.push(condition.clone()),
                }
            }
        } else {
            merge(&mut into[name], value);
        }
    }
}

#[test]
fn paths_name_objects() {
    for (path, expect) in [
        ("/api/v1/pods", ("pods", "", None, None)),
        (
            "/api/v1/namespaces/ns",
            ("namespaces", "", Some("ns"), None),
        ),
        (
            "/api/v1/namespaces/ns/pods/a/status",
            ("pods", "ns", Some("a"), Some("status")),
        ),
        (
            "/apis/apps/v1/namespaces/ns/statefulsets",
            ("statefulsets", "ns", None, None),
        ),
        ("/apis/apps/v1/deployments", ("deployments", "", None, None)),
    ] {
        let target = Target::of(path);
        let got = (
            target.resource.as_str(),
            target.namespace.as_str(),
            target.name.as_deref(),
            target.sub.as_deref(),
        );
        assert_eq!(got, expect, "{path}");
    }
}
