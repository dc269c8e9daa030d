//! A warm standby: an HTTP container that outlives its pod and serves requests until the next pod is ready
//! (`euston_network::StandIns`).
//!
//! It must respond as the pod would have. So it may not depend on anything that could change in the meantime, or that the
//! API server revokes with the pod, such as a service account token.

use crate::host::adapters::{Listener, ToLog};
use crate::logs::writer::LogWriter;
use crate::node::Node;
use crate::remote::pipe::Taps;
use ahash::AHashMap;
use async_trait::async_trait;
use euston_api::owners;
use euston_interfaces::Scope;
use euston_network::{Body, HttpHandler, SetKey, Undelivered};
use euston_sandbox::{Output, StdStream};
use http::{Request, Response};
use k8s_openapi::api::core::v1::{EnvVar, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// How the volume is called that a pod gets for its token. It is of no use to who cannot call anybody; and who can must not
/// be left with one that has ended.
const TOKEN_VOLUME: &str = "kube-api-access-";
/// Bytes of output that are kept for the log of the next pod.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// What a warm standby needs from its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Its code and its variables.
    Nothing,
    /// Its address too, by which others know it.
    Address,
    /// More than can be kept.
    Pod,
}

/// Reads it off the pod, and off the imports of its only container's image.
pub(crate) fn needs(spec: &PodSpec, imports: &[String]) -> Needs {
    let [container] = &spec.containers[..] else {
        return Needs::Pod;
    };
    let is_plain = |variable: &EnvVar| {
        let from = variable.value_from.as_ref();
        from.is_none_or(|from| from.field_ref.is_some() || from.resource_field_ref.is_some())
    };
    let volumes = || spec.volumes.iter().flatten();
    let mut mounts = container.volume_mounts.iter().flatten();
    let is_plain = spec.init_containers.as_ref().is_none_or(Vec::is_empty)
        && spec.ephemeral_containers.as_ref().is_none_or(Vec::is_empty)
        && container.lifecycle.is_none()
        // The next pod may have another image, if its tag was moved.
        && container.image_pull_policy.as_deref() != Some("Always")
        && container.env_from.as_ref().is_none_or(Vec::is_empty)
        && container.env.iter().flatten().all(is_plain)
        // Single files of volumes go with the pod.
        && mounts.all(|mount| mount.sub_path.is_none() && mount.sub_path_expr.is_none())
        && volumes().all(|volume| volume.projected.is_some() && volume.name.starts_with(TOKEN_VOLUME));
    let scope =
        |import: &String| euston_interfaces::find(import).map_or(Scope::Pod, |row| row.scope);
    match imports.iter().map(scope).max() {
        _ if !is_plain => Needs::Pod,
        None | Some(Scope::Sandbox) => Needs::Nothing,
        Some(Scope::Network) if volumes().next().is_none() => Needs::Address,
        Some(_) => Needs::Pod,
    }
}

/// A pod's address, shared with its warm standby. It is released with the last reference.
pub(crate) struct Address {
    /// The node is not kept by what it keeps itself.
    pub(crate) node: Weak<Node>,
    pub(crate) ip: IpAddr,
}

impl Drop for Address {
    fn drop(&mut self) {
        if let Some(node) = self.node.upgrade() {
            node.release_address(self.ip);
        }
    }
}

/// An HTTP container that outlives its pod.
pub(crate) struct Remaining {
    pub(crate) listener: Listener,
    pub(crate) _address: Option<Arc<Address>>,
    /// Keeps its pod in the checkpoint.
    pub(crate) _saved: Option<Arc<[u8]>>,
}

#[async_trait]
impl HttpHandler for Remaining {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        self.listener.handle(request).await
    }
}

/// The ReplicaSet that a pod is of.
pub(crate) fn replica_set(namespace: &str, meta: &ObjectMeta) -> Option<SetKey> {
    let owner = owners::controller_of(meta).filter(|owner| owner.kind == "ReplicaSet")?;
    Some((namespace.into(), owner.name.as_str().into()))
}

/// A warm standby's output, buffered until it can be written to the next pod's log.
pub(crate) struct StandbyLog(Mutex<Buffered>);

enum Buffered {
    Kept {
        pieces: Vec<(StdStream, Box<[u8]>)>,
        bytes: usize,
        dropped: usize,
    },
    To(ToLog),
}

impl Default for StandbyLog {
    fn default() -> Self {
        Self(Mutex::new(Buffered::Kept {
            pieces: Vec::new(),
            bytes: 0,
            dropped: 0,
        }))
    }
}

impl Output for StandbyLog {
    fn write(&self, stream: StdStream, new: &[u8]) {
        match &mut *self.0.lock() {
            Buffered::To(log) => log.write(stream, new),
            Buffered::Kept { bytes, dropped, .. } if *bytes + new.len() > OUTPUT_BYTES_MAX => {
                *dropped += new.len();
            }
            Buffered::Kept { pieces, bytes, .. } => {
                *bytes += new.len();
                pieces.push((stream, new.into()));
            }
        }
    }
}

impl StandbyLog {
    fn hand_over(&self, log: &Arc<LogWriter>) {
        let log = ToLog {
            log: log.clone(),
            taps: Taps::default(),
            tty: false,
        };
        let mut said = self.0.lock();
        if let Buffered::Kept {
            pieces, dropped, ..
        } = &*said
        {
            for (stream, piece) in pieces {
                log.write(*stream, piece);
            }
            if *dropped > 0 {
                let note = format!(
                    "[euston: {dropped} bytes of output from before this pod were dropped here]\n"
                );
                log.write(StdStream::Stderr, note.as_bytes());
            }
        }
        *said = Buffered::To(log);
    }
}

/// The output of this node's warm standbys.
#[derive(Default)]
pub(crate) struct StandbyLogs(Mutex<AHashMap<SetKey, Weak<StandbyLog>>>);

impl StandbyLogs {
    /// Where a new stand-in says something.
    pub(crate) fn begin(&self, key: &SetKey) -> Arc<StandbyLog> {
        let words = Arc::new(StandbyLog::default());
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            // Before it grows: those of stand-ins that are gone.
            all.retain(|_, words| words.strong_count() > 0);
        }
        all.insert(key.clone(), Arc::downgrade(&words));
        words
    }

    /// A pod of the ReplicaSet has a log.
    pub(crate) fn hand_over(&self, key: &SetKey, log: &Arc<LogWriter>) {
        let words = self.0.lock().remove(key);
        if let Some(words) = words.and_then(|words| words.upgrade()) {
            words.hand_over(log);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn who_needs_more_than_can_be_kept_has_no_stand_in() {
        let plain = json!({"containers": [{"name": "main"}], "volumes": [{"name": "kube-api-access-token", "projected": {}}]});
        let with = |path: &str, value: Value| {
            let mut spec = plain.clone();
            *spec.pointer_mut(path).unwrap() = value;
            spec
        };
        let main = |more: Value| {
            let mut container = json!({"name": "main"});
            container
                .as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            with("/containers", json!([container]))
        };
        let env = |from: Value| main(json!({"env": [{"name": "A", "valueFrom": from}]}));
        let own = ["wasi:http/types@0.2.0", "wasi:io/streams@0.2.0"];
        let calls = ["wasi:http/types@0.2.0", "wasi:http/outgoing-handler@0.2.0"];
        let (no, yes) = (Needs::Pod, Needs::Nothing);
        let bare = json!({"containers": [{"name": "main"}]});
        for (name, spec, imports, expect) in [
            ("plain", plain.clone(), &own[..], yes),
            (
                "calls",
                plain.clone(),
                &["wasi:http/outgoing-handler@0.2.0"],
                no,
            ),
            ("connects", plain.clone(), &["wasi:sockets/tcp@0.2.0"], no),
            ("keeps", plain.clone(), &["wasi:keyvalue/store@0.2.0"], no),
            (
                "two",
                with("/containers", json!([{"name": "a"}, {"name": "b"}])),
                &own,
                no,
            ),
            (
                "files",
                with("/volumes", json!([{"name": "data", "emptyDir": {}}])),
                &own,
                no,
            ),
            (
                "a single file",
                main(
                    json!({"volumeMounts": [{"name": "kube-api-access-token", "mountPath": "/t", "subPath": "token"}]}),
                ),
                &own,
                no,
            ),
            (
                "files by another name",
                with(
                    "/volumes",
                    json!([{"name": "kube-api-access-a", "emptyDir": {}}]),
                ),
                &own,
                no,
            ),
            (
                "value",
                main(json!({"env": [{"name": "A", "value": "b"}]})),
                &own,
                yes,
            ),
            (
                "field",
                env(json!({"fieldRef": {"fieldPath": "metadata.name"}})),
                &own,
                yes,
            ),
            (
                "secret",
                env(json!({"secretKeyRef": {"name": "a", "key": "b"}})),
                &own,
                no,
            ),
            (
                "all",
                main(json!({"envFrom": [{"configMapRef": {"name": "a"}}]})),
                &own,
                no,
            ),
            (
                "hook",
                main(json!({"lifecycle": {"preStop": {"exec": {}}}})),
                &own,
                no,
            ),
            ("calls without a token", bare, &calls, Needs::Address),
        ] {
            let spec: PodSpec = serde_json::from_value(spec).unwrap();
            let imports: Vec<String> = imports.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(needs(&spec, &imports), expect, "{name}");
        }
    }
}
