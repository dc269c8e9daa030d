//! What a pod leaves behind for the time without one: its server, if that needs nothing which ends with the pod.
//!
//! The network gives it the requests that come before the next pod is there (`euston_network::StandIns`). It answers as
//! the pod would have, had it lived on: so it may be made of nothing that could have changed meanwhile, or that the API
//! server takes back when a pod ends, as it does with the token of its service account.

use crate::glue::{Listener, ToLog};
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

/// What somebody who stands in for a pod needs of it.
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

/// A pod's address that somebody else needs as well: it is free when the last of them lets go of it.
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

/// A pod's server that goes on without it.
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

/// What a stand-in prints: kept until the next pod has a log, and then written there.
pub(crate) struct Words(Mutex<Said>);

enum Said {
    Kept {
        pieces: Vec<(StdStream, Box<[u8]>)>,
        bytes: usize,
        dropped: usize,
    },
    To(ToLog),
}

impl Default for Words {
    fn default() -> Self {
        Self(Mutex::new(Said::Kept {
            pieces: Vec::new(),
            bytes: 0,
            dropped: 0,
        }))
    }
}

impl Output for Words {
    fn write(&self, stream: StdStream, new: &[u8]) {
        match &mut *self.0.lock() {
            Said::To(log) => log.write(stream, new),
            Said::Kept { bytes, dropped, .. } if *bytes + new.len() > OUTPUT_BYTES_MAX => {
                *dropped += new.len();
            }
            Said::Kept { pieces, bytes, .. } => {
                *bytes += new.len();
                pieces.push((stream, new.into()));
            }
        }
    }
}

impl Words {
    fn hand_over(&self, log: &Arc<LogWriter>) {
        let log = ToLog {
            log: log.clone(),
            taps: Taps::default(),
            tty: false,
        };
        let mut said = self.0.lock();
        if let Said::Kept {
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
        *said = Said::To(log);
    }
}

/// What the stand-ins of a node have said.
#[derive(Default)]
pub(crate) struct Spoken(Mutex<AHashMap<SetKey, Weak<Words>>>);

impl Spoken {
    /// Where a new stand-in says something.
    pub(crate) fn begin(&self, key: &SetKey) -> Arc<Words> {
        let words = Arc::new(Words::default());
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
