//! The `audit.k8s.io/v1` Events of one request.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::ConnectInfo;
use euston_access::{RequestAttributes, User};
use euston_model::error::ApiError;
use http::request::Parts;
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;

use super::policy::{Decision, Level, Stage, is_bucket_data};
use super::writer::Writer;

/// Limits on text that clients control, in bytes. The rest is cut off.
const ID_BYTES_MAX: usize = 64;
const TEXT_BYTES_MAX: usize = 1 << 10;
const URI_BYTES_MAX: usize = 8 << 10;
const FORWARDED_MAX: usize = 16;
/// For the annotations of one event. Further ones are omitted, and the event is marked as truncated.
const ANNOTATION_BYTES_MAX: usize = 256 << 10;
const TRUNCATED: &str = "audit.k8s.io/truncated";

/// Which body of a request.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    Request,
    Response,
}

/// Collects the audit data of a request. Dropping it writes the final event, so a cancelled request
/// is recorded too.
pub(crate) struct Record {
    writer: Arc<Writer>,
    decision: Decision,
    event: Mutex<Event>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    kind: &'static str,
    api_version: &'static str,
    level: Level,
    #[serde(rename = "auditID")]
    audit_id: String,
    stage: Stage,
    #[serde(rename = "requestURI")]
    request_uri: String,
    verb: String,
    user: UserInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    impersonated_user: Option<UserInfo>,
    #[serde(rename = "sourceIPs", skip_serializing_if = "Vec::is_empty")]
    source_ips: Vec<IpAddr>,
    #[serde(skip_serializing_if = "String::is_empty")]
    user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_ref: Option<BTreeMap<&'static str, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_object: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_object: Option<Value>,
    request_received_timestamp: String,
    stage_timestamp: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
}

impl Record {
    /// The annotation with the authorizer's decision: `allow` or `forbid`.
    pub(crate) const DECISION: &str = "authorization.k8s.io/decision";
    /// The annotation with the reason for it.
    pub(crate) const REASON: &str = "authorization.k8s.io/reason";

    pub(super) fn start(
        writer: Arc<Writer>,
        decision: Decision,
        request: &Parts,
        user: &User,
        asked: &RequestAttributes<'_>,
        version: &str,
    ) -> Self {
        let header = |name: &str| {
            let value = request.headers.get(name);
            value.and_then(|v| v.to_str().ok()).unwrap_or_default()
        };
        let (verb, object_ref) = match asked {
            RequestAttributes::Path { verb, .. } => (*verb, None),
            RequestAttributes::Resource(action) => {
                let fields = [
                    ("apiGroup", action.group),
                    ("apiVersion", version),
                    ("resource", action.resource),
                    ("subresource", action.subresource),
                    ("namespace", action.namespace),
                    ("name", action.name),
                ];
                let set = fields.into_iter().filter(|(_, value)| !value.is_empty());
                let set = set.map(|(field, value)| (field, cut(value, TEXT_BYTES_MAX)));
                (action.verb, Some(set.collect()))
            }
        };
        // The peer's address comes last, and is the only one that a client cannot choose.
        let forwarded = header("x-forwarded-for").split(',').take(FORWARDED_MAX);
        let forwarded = forwarded.chain([header("x-real-ip")]);
        let mut source_ips: Vec<IpAddr> =
            forwarded.filter_map(|ip| ip.trim().parse().ok()).collect();
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>();
        source_ips.extend(peer.map(|peer| peer.0.ip().to_canonical()));
        source_ips.dedup();
        let uri = match is_bucket_data(asked) {
            true => request.uri.path(),
            false => request.uri.path_and_query().map_or("/", |uri| uri.as_str()),
        };
        let event = Event {
            kind: "Event",
            api_version: "audit.k8s.io/v1",
            level: decision.level,
            audit_id: match header("audit-id") {
                "" => uuid::Uuid::new_v4().to_string(),
                given => cut(given, ID_BYTES_MAX),
            },
            stage: Stage::RequestReceived,
            request_uri: cut(uri, URI_BYTES_MAX),
            verb: cut(verb, TEXT_BYTES_MAX),
            user: user_info(user),
            impersonated_user: None,
            source_ips,
            user_agent: cut(header("user-agent"), TEXT_BYTES_MAX),
            object_ref,
            response_status: None,
            request_object: None,
            response_object: None,
            request_received_timestamp: now(),
            stage_timestamp: String::new(),
            annotations: BTreeMap::new(),
        };
        let record = Record {
            writer,
            decision,
            event: Mutex::new(event),
        };
        record.emit(Stage::RequestReceived);
        record
    }

    pub(crate) fn id(&self) -> String {
        self.event.lock().audit_id.clone()
    }

    pub(crate) fn set_impersonated(&self, user: &User) {
        self.event.lock().impersonated_user = Some(user_info(user));
    }

    /// Names the object of a request whose path does not.
    pub(crate) fn set_name(&self, name: &str) {
        if let Some(object) = &mut self.event.lock().object_ref {
            object.insert("name", cut(name, TEXT_BYTES_MAX));
        }
    }

    /// Names an object that is not a resource, such as a member.
    pub(crate) fn annotate_object(&self, name: &str) {
        self.annotate("euston.dev/object", cut(name, TEXT_BYTES_MAX));
    }

    pub(crate) fn annotate(&self, key: &str, value: String) {
        let annotations = &mut self.event.lock().annotations;
        annotations.remove(key);
        let used: usize = annotations.iter().map(|(k, v)| k.len() + v.len()).sum();
        let (key, value) = match used + key.len() + value.len() <= ANNOTATION_BYTES_MAX {
            true => (key, value),
            false => (TRUNCATED, "true".to_owned()),
        };
        annotations.insert(key.to_owned(), value);
    }

    pub(crate) fn mark_truncated(&self) {
        self.annotate(TRUNCATED, "true".to_owned());
    }

    /// True if the level includes that body.
    pub(crate) fn wants(&self, body: Direction) -> bool {
        self.decision.level
            >= match body {
                Direction::Request => Level::Request,
                Direction::Response => Level::RequestResponse,
            }
    }

    pub(crate) fn set_object(&self, body: Direction, mut object: Value) {
        if self.decision.omit_managed_fields {
            omit_managed_fields(&mut object);
        }
        let mut event = self.event.lock();
        match body {
            Direction::Request => event.request_object = Some(object),
            Direction::Response => event.response_object = Some(object),
        }
    }

    pub(crate) fn set_error(&self, error: &ApiError) {
        let mut status = error.status();
        let mut event = self.event.lock();
        // After authorization, errors of decoding, validation and admission can quote the object.
        let decision = event.annotations.get(Self::DECISION);
        if self.decision.confidential && decision.is_some_and(|decision| decision == "allow") {
            (status.message, status.details) = (None, None);
        }
        event.response_status = Some(status);
    }

    /// Records the status code when the response's headers are ready.
    pub(crate) fn set_response(&self, code: u16, long_running: bool) {
        self.event
            .lock()
            .response_status
            .get_or_insert_with(|| Status {
                code: Some(code.into()),
                ..Status::default()
            });
        if long_running {
            self.emit(Stage::ResponseStarted);
        }
    }

    /// Marks the response as a failure, and keeps the status code that was sent.
    pub(crate) fn set_failure(&self, message: &'static str) {
        if let Some(status) = &mut self.event.lock().response_status {
            status.status = Some("Failure".to_owned());
            status.message.get_or_insert_with(|| message.to_owned());
        }
    }

    fn emit(&self, stage: Stage) {
        if self.decision.omit_stages.contains(&stage) {
            return;
        }
        let mut event = self.event.lock();
        event.stage = stage;
        event.stage_timestamp = now();
        // Serializing fails only for map keys that are not strings.
        if let Ok(line) = serde_json::to_vec(&*event) {
            self.writer.push(line);
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let (stage, error): (_, fn() -> ApiError) = match std::thread::panicking() {
            true => (Stage::Panic, || ApiError::internal("the handler panicked")),
            false => (Stage::ResponseComplete, || {
                ApiError::timeout("the request was cancelled; a write may have been applied")
            }),
        };
        let status = &mut self.event.get_mut().response_status;
        status.get_or_insert_with(|| error().status());
        self.emit(stage);
    }
}

/// Removes them from an object, or from the items of a list.
fn omit_managed_fields(object: &mut Value) {
    let omit = |object: &mut Value| {
        if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
            metadata.remove("managedFields");
        }
    };
    omit(object);
    if let Some(Value::Array(items)) = object.get_mut("items") {
        items.iter_mut().for_each(omit);
    }
}

fn user_info(user: &User) -> UserInfo {
    UserInfo {
        username: Some(user.name.clone()).filter(|name| !name.is_empty()),
        uid: Some(user.uid.clone()).filter(|uid| !uid.is_empty()),
        groups: Some(user.groups.clone()).filter(|groups| !groups.is_empty()),
        extra: Some(user.extra.clone()).filter(|extra| !extra.is_empty()),
    }
}

fn now() -> String {
    format!("{:.6}", euston_clock::now())
}

fn cut(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}
