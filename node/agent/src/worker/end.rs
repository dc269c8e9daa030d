//! Ends a pod's worker, after the pod's deletion or at agent shutdown.

use super::stop::drain_sockets;
use super::{Worker, WorkerContext};
use crate::launch::{LOG_CLOSE, Running};
use crate::pod::bound::BoundPod;
use crate::pod::desired::Role;
use crate::pod::state::EndCause;
use crate::pod::status::phase;
use crate::status_writer::PodId;
use crate::volumes;
use crate::volumes::space::tenant;
use euston_api::owners::controller_of;
use euston_client::Api;
use euston_network::Drain;
use euston_runtime::disk::on_disk_for;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, Preconditions};
use std::time::{Duration, Instant};

/// At shutdown, for requests in flight, for connections to become idle, and for commands to exit.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(10);
/// The last status has this long to arrive before the pod is deleted all the same.
const LAST_STATUS: Duration = Duration::from_secs(10);
/// A deleted pod whose name will be reused stays in the API for at least this long.
///
/// `kubectl delete` and `kubectl wait --for=delete` get the pod and then watch its name. A sandbox stops and starts within
/// milliseconds, so without a minimum they could watch the replacement instead, indefinitely. The StatefulSet controller
/// covers the later pods of one command; see its `name_reuse` module.
const TERMINATION_MIN: Duration = Duration::from_millis(500);

impl Worker {
    /// Finishes a deleted pod that has terminated: reports its last status and removes it from the
    /// API.
    pub(super) async fn finalize(&mut self, gone: bool) {
        if !gone {
            self.report(self.context.clock.now());
            self.context
                .statuses
                .settled(&self.id.uid, LAST_STATUS)
                .await;
            if let Some(ending) = &self.observed.ending
                && name_returns(&self.pod)
            {
                let since = self.context.clock.now().mono.saturating_sub(ending.since);
                tokio::time::sleep(TERMINATION_MIN.saturating_sub(since)).await;
            }
            delete(&self.context, &self.id).await;
        }
        remove_files(self.dir.clone()).await;
    }

    /// Frees the disk space of a pod that has ended but stays in the API.
    pub(super) async fn release_files(&mut self) {
        self.context.volumes.forget(&self.id.uid);
        let log_bytes_max = match self.observed.ending.as_ref().map(|ending| &ending.cause) {
            Some(EndCause::Evicted(_)) => volumes::KEPT_LOG_BYTES_MAX,
            _ => u64::MAX,
        };
        let dir = self.dir.clone();
        if dir.exists()
            && let Ok(Err(error)) = on_disk_for(&tenant(&dir), move || {
                volumes::release_pod(&dir, log_bytes_max)
            })
            .await
        {
            tracing::warn!(pod = %self.id.name, %error, "cannot remove the files of a pod that has ended");
        }
    }

    /// The agent shuts down: containers stop, and the API keeps the pod as it is.
    pub(super) async fn leave(mut self) {
        // A start that is in progress must not complete.
        self.ops.clear();
        let succession = &self.context.launcher.succession;
        let is_handover = succession.wait_for_stop(&self.id.uid).await;
        let deadline = Instant::now() + self.desire.grace.min(DRAIN_MAX);
        let left = || deadline.saturating_duration_since(Instant::now());
        let (net, ip) = (&self.context.net, self.observed.ip);
        let stop = |running: Running| async move {
            let application = &running.live.application;
            // At a shutdown, the other guests' connections were drained before.
            if let Some(ip) = ip.filter(|_| is_handover || application.handles_stop()) {
                drain_sockets(net, ip, application, Drain::Replies, left()).await;
            }
            let _ = tokio::time::timeout(left(), application.stop(left())).await;
            application.kill();
            if application.handles_stop() {
                *succession.last_exit.lock() = Some(Instant::now());
            }
            running.log.close(LOG_CLOSE).await;
        };
        let (mut sidecars, mut others) = (Vec::new(), Vec::new());
        for (desired, slot) in self.desire.containers.iter().zip(&mut self.slots) {
            match desired.role {
                Role::Sidecar => sidecars.extend(slot.running.take()),
                _ => others.extend(slot.running.take()),
            }
        }
        futures::future::join_all(others.into_iter().map(stop)).await;
        while let Some(sidecar) = sidecars.pop() {
            stop(sidecar).await;
        }
        tracing::debug!(pod = %self.id.name, phase = phase(&self.desire, &self.observed), "stopped the pod's containers and left the pod in the API");
    }
}

/// Removes the directory of a deleted pod.
pub(crate) async fn remove_files(dir: std::path::PathBuf) {
    // Most HTTP containers create no directory.
    if std::fs::symlink_metadata(&dir).is_ok() {
        // What cannot be removed now is removed when the agent starts again.
        let _ = on_disk_for(&tenant(&dir), move || volumes::remove_pod(&dir)).await;
    }
}

/// Whether another pod may follow under the same name: the pod has a controller, and its name is
/// not generated.
fn name_returns(pod: &BoundPod) -> bool {
    /// Letters and digits that the API server adds to a `generateName`.
    const MADE_UP: usize = 5;
    let shared = pod.shared_metadata();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let base = shared.generate_name.as_deref();
    let is_made_up = base
        .and_then(|base| name.strip_prefix(base))
        // StatefulSet pods also have a `generateName`, but end in an ordinal.
        .is_some_and(|rest| rest.len() == MADE_UP && !rest.bytes().all(|b| b.is_ascii_digit()));
    !is_made_up && controller_of(shared).is_some()
}

/// Deletes a pod from the API without a grace period, if its UID still matches.
pub(crate) async fn delete(context: &WorkerContext, id: &PodId) {
    let api: Api<Pod> = Api::namespaced(context.config.client.clone(), &id.namespace);
    let params = DeleteParams {
        grace_period_seconds: Some(0),
        preconditions: Some(Preconditions {
            uid: Some(id.uid.to_string()),
            resource_version: None,
        }),
        ..DeleteParams::default()
    };
    let mut backoff = euston_retry::Backoff::exact(Duration::from_millis(200), LAST_STATUS);
    while !context.shutdown.is_cancelled() {
        match tokio::time::timeout(LAST_STATUS, api.delete(&id.name, &params)).await {
            Ok(Ok(_)) => return,
            Ok(Err(error))
                if euston_client::errors::is_not_found(&error)
                    || euston_client::errors::is_conflict(&error) =>
            {
                return;
            }
            Ok(Err(error)) => {
                tracing::warn!(pod = %id.name, %error, "cannot delete a terminated pod; retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_return_where_a_controller_gives_them() {
        for (name, base, owner, expect) in [
            ("db-0", Some("db-"), Some("StatefulSet"), true),
            ("db-10000", Some("db-"), Some("StatefulSet"), true),
            ("kafka-0", None, Some("StrimziPodSet"), true),
            (
                "web-5d4f-x7k2p",
                Some("web-5d4f-"),
                Some("ReplicaSet"),
                false,
            ),
            ("alone", None, None, false),
            ("alone-x7k2p", Some("alone-"), None, false),
        ] {
            let owners = owner.map(|kind| {
                json!([{"apiVersion": "v1", "kind": kind, "name": "o", "uid": "u", "controller": true}])
            });
            let pod = serde_json::from_value(json!({"metadata": {
                "name": name, "generateName": base, "ownerReferences": owners,
            }}));
            assert_eq!(name_returns(&pod.unwrap()), expect, "{name}");
        }
    }
}
