//! Writes pod statuses to the API server: only the newest per pod, and many pods concurrently.

use ahash::AHashMap;
use euston_client::{errors, patch_status};
use euston_shares::{Pool, Tenant};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::api::Patch;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Patches in flight: enough that a thousand pods become Ready within a second over a round trip of
/// tens of milliseconds. More would only queue up in the API server.
const IN_FLIGHT_MAX: usize = 64;
/// The share for pods that have restarted, so that a thousand crash-looping pods do not block
/// others.
const RESTARTED_MAX: usize = 16;
/// The back-off after a failed patch, which doubles.
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_MOST: Duration = Duration::from_secs(10);
/// A patch without a response for this long is sent again.
const PATCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Which pod a status belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PodId {
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
    pub(crate) uid: Arc<str>,
}

#[derive(Default)]
struct Entry {
    /// Not sent yet. There is at most one per pod: a newer one replaces it.
    next: Option<Box<PodStatus>>,
    /// Conditions to remove.
    gone: Vec<&'static str>,
    /// Dropped with the entry, which wakes the waiters.
    waiting: Vec<oneshot::Sender<()>>,
}

/// Writes statuses. Cloning shares it.
#[derive(Clone)]
pub(crate) struct StatusWriter {
    inner: Arc<Inner>,
}

struct Inner {
    client: kube::Client,
    /// Pods with a status that is being sent.
    entries: Mutex<AHashMap<Arc<str>, Entry>>,
    permits: Pool,
    /// Taken first, by pods that have restarted.
    turns: Pool,
}

impl StatusWriter {
    pub(crate) fn new(client: kube::Client) -> Self {
        Self {
            inner: Arc::new(Inner {
                client,
                entries: Mutex::default(),
                permits: Pool::new(IN_FLIGHT_MAX),
                turns: Pool::new(RESTARTED_MAX),
            }),
        }
    }

    /// Queues a pod's current status. `gone` are the conditions to remove.
    pub(crate) fn submit(&self, id: &PodId, status: PodStatus, gone: Vec<&'static str>) {
        let mut entries = self.inner.entries.lock();
        if let Some(entry) = entries.get_mut(&id.uid) {
            entry.next = Some(Box::new(status));
            entry.gone.extend(gone);
            return;
        }
        let new = Entry {
            next: Some(Box::new(status)),
            gone,
            waiting: Vec::new(),
        };
        entries.insert(id.uid.clone(), new);
        drop(entries);
        tokio::spawn(self.inner.clone().send(id.clone()));
    }

    /// Waits up to `at_most` until the API server has accepted a pod's status, or the pod no longer
    /// exists.
    pub(crate) async fn settled(&self, uid: &str, at_most: Duration) {
        let (held, settled) = oneshot::channel();
        match self.inner.entries.lock().get_mut(uid) {
            Some(entry) => entry.waiting.push(held),
            None => return,
        }
        // Deleting the pod matters more than its last status.
        let _ = tokio::time::timeout(at_most, settled).await;
    }
}

impl Inner {
    async fn send(self: Arc<Self>, id: PodId) {
        let tenant = Tenant::namespace(id.namespace.clone());
        let mut backoff = euston_retry::Backoff::exact(RETRY_FIRST, RETRY_MOST);
        loop {
            let restarted = {
                let mut entries = self.entries.lock();
                let next = entries.get(&id.uid).and_then(|e| e.next.as_deref());
                let Some(restarted) = next.map(has_restarted) else {
                    entries.remove(&id.uid);
                    if entries.is_empty() {
                        // Free the capacity left by a burst.
                        entries.shrink_to_fit();
                    }
                    break;
                };
                restarted
            };
            let turn = match restarted {
                true => Some(self.turns.acquire(&tenant, 1).await),
                false => None,
            };
            // Take the status after the wait, when it is the newest, so that a pod that starts in a
            // burst is written once.
            let permit = self.permits.acquire(&tenant, 1).await;
            let taken = self.entries.lock().get_mut(&id.uid).and_then(|entry| {
                let status = entry.next.take()?;
                Some((status, std::mem::take(&mut entry.gone)))
            });
            // Only this task takes the status.
            let Some((status, gone)) = taken else { break };
            let patch = Patch::Strategic(patch(&id, &status, &gone));
            let sent = patch_status::<Pod>(&self.client, &id.namespace, &id.name, &patch);
            // Boxed, so that thousands of waiting tasks do not each reserve space for a request.
            let sent = Box::pin(tokio::time::timeout(PATCH_TIMEOUT, sent)).await;
            drop((permit, turn));
            let error = match sent {
                Ok(Ok(())) => {
                    backoff.reset();
                    continue;
                }
                // The pod is gone, or another one has its name.
                Ok(Err(error)) if errors::is_not_found(&error) || errors::is_conflict(&error) => {
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {PATCH_TIMEOUT:?}"),
            };
            tracing::warn!(pod = %id.name, namespace = %id.namespace, %error, "cannot write a pod's status; retrying");
            euston_client::pause(backoff.next_delay()).await;
            if let Some(entry) = self.entries.lock().get_mut(&id.uid) {
                entry.next.get_or_insert(status);
                entry.gone.extend(gone);
            }
        }
    }
}

fn has_restarted(status: &PodStatus) -> bool {
    let mut containers = status.container_statuses.iter().flatten();
    containers.any(|container| container.restart_count > 0)
}

/// The strategic merge patch that sets this status and keeps other components' conditions. Absent
/// fields must be set to null, or they would stay.
fn patch(id: &PodId, status: &PodStatus, gone: &[&str]) -> Value {
    let mut value = serde_json::to_value(status).unwrap_or_default();
    if let Some(fields) = value.as_object_mut() {
        for name in ["reason", "message"] {
            fields.entry(name).or_insert(Value::Null);
        }
        if let Some(Value::Array(conditions)) = fields.get_mut("conditions") {
            for condition in conditions.iter_mut().filter_map(Value::as_object_mut) {
                for name in ["reason", "message"] {
                    condition.entry(name).or_insert(Value::Null);
                }
            }
            let back = |type_: &str| conditions.iter().any(|c| c["type"] == type_);
            let gone: Vec<_> = gone
                .iter()
                .filter(|type_| !back(type_))
                .map(|type_| json!({"$patch": "delete", "type": type_}))
                .collect();
            conditions.extend(gone);
        }
        if let Some(Value::Array(ips)) = fields.get_mut("podIPs") {
            // Merged by address otherwise: a pod that got another one would have two.
            ips.insert(0, json!({"$patch": "replace"}));
        }
    }
    json!({"metadata": {"uid": &*id.uid}, "status": value})
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http_body_util::Empty;
    use k8s_openapi::api::core::v1::{ContainerStatus, PodCondition, PodIP};
    use kube::client::Body;
    use std::convert::Infallible;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_new_pod_does_not_wait_behind_crashing_pods_or_another_namespace() {
        check_beside_a_thousand_pods("shop", 1).await;
        check_beside_a_thousand_pods("greedy", 0).await;
    }

    async fn check_beside_a_thousand_pods(namespace: &str, restarts: i32) {
        let server = tower::service_fn(|_: http::Request<Body>| async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok::<_, Infallible>(http::Response::new(Empty::<Bytes>::new()))
        });
        let writer = StatusWriter::new(kube::Client::new(server, "default"));
        let submit = |namespace: &str, uid: String, restart_count| {
            let id = PodId {
                namespace: namespace.into(),
                name: uid.as_str().into(),
                uid: uid.into(),
            };
            let container = ContainerStatus {
                restart_count,
                ..ContainerStatus::default()
            };
            let status = PodStatus {
                container_statuses: Some(vec![container]),
                ..PodStatus::default()
            };
            writer.submit(&id, status, Vec::new());
        };
        for n in 0..1000 {
            submit(namespace, format!("other-{n}"), restarts);
        }
        tokio::task::yield_now().await;
        let begun = Instant::now();
        submit("shop", "starts".to_owned(), 0);
        writer.settled("starts", Duration::from_secs(60)).await;
        assert_eq!(begun.elapsed().as_secs(), 1);
    }

    #[test]
    fn patches_say_what_is_gone() {
        let id = PodId {
            namespace: "shop".into(),
            name: "p".into(),
            uid: "u1".into(),
        };
        let status = PodStatus {
            phase: Some("Running".into()),
            conditions: Some(vec![PodCondition {
                type_: "Ready".into(),
                status: "True".into(),
                ..PodCondition::default()
            }]),
            pod_ips: Some(vec![PodIP {
                ip: "10.128.0.2".into(),
            }]),
            ..PodStatus::default()
        };
        assert_eq!(
            patch(&id, &status, &["PodResizePending", "Ready"]),
            json!({"metadata": {"uid": "u1"}, "status": {
                "phase": "Running", "reason": null, "message": null,
                "conditions": [{"type": "Ready", "status": "True", "reason": null, "message": null},
                    {"$patch": "delete", "type": "PodResizePending"}],
                "podIPs": [{"$patch": "replace"}, {"ip": "10.128.0.2"}]
            }})
        );
    }
}
