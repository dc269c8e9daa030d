//! A warm standby: an HTTP container that outlives its pod and serves requests until the next pod is ready
//! (`euston_network::WarmStandbys`).
//!
//! It must respond as a new pod would. One that depends on nothing but its code and plain variables is a copy of the pod's
//! container. One that uses configuration, buckets or a token gets a new container, and serves only under a grant
//! ([`euston_api::standby`]), which is revoked when any of that changes.

use crate::host::adapters::{Listener, ToLog};
use crate::host::backends;
use crate::images::{Ready, SpinComponent};
use crate::logs::writer::LogWriter;
use crate::node::Node;
use crate::remote::pipe::Taps;
use crate::volumes::StandbyDir;
use crate::volumes::populate::Part;
use ahash::AHashMap;
use async_trait::async_trait;
use euston_api::owners;
use euston_interfaces::{Provider, Scope, uses};
use euston_network::{Body, HttpHandler, SetKey, Undelivered};
use euston_sandbox::{Output, StdStream};
use http::{Request, Response};
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, EnvVar, PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The name of the default token volume begins with this. Its token is valid for a year; others would need renewing.
const TOKEN_VOLUME: &str = "kube-api-access-";
/// The age at which a standby stops serving, before its token expires.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(300 * 24 * 60 * 60);
/// Bytes of output that are kept for the log of the next pod.
const OUTPUT_BYTES_MAX: usize = 16 * 1024;

/// What a warm standby needs from its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Needs {
    /// Its code and its variables.
    Nothing,
    /// Also its address, which other pods see.
    Address,
    /// Its address, configuration, buckets and token.
    Grant,
    /// State that a standby cannot keep, so only a pod can serve.
    Pod,
}

/// What the program of a pod's only container can use.
pub(crate) fn program_needs(ready: &Ready) -> Needs {
    let Some(spin) = &ready.spin else {
        return imports_need(&ready.image.info().imports);
    };
    // Some SDKs import SQLite whether or not the manifest allows a database.
    let has_blobs =
        |component: &SpinComponent| uses(&component.image.info().imports, Provider::Blobstore);
    let has_state = !spin.app.databases().is_empty() || spin.components.values().any(has_blobs);
    match has_state || !spin.app.redis.is_empty() {
        true => Needs::Pod,
        false => Needs::Grant,
    }
}

fn imports_need(imports: &[String]) -> Needs {
    let scope =
        |import: &String| euston_interfaces::find(import).map_or(Scope::Pod, |row| row.scope);
    match imports.iter().map(scope).max() {
        None | Some(Scope::Sandbox) => Needs::Nothing,
        Some(Scope::Network) => Needs::Address,
        // What a standby stored there would be invisible to the next pod.
        Some(Scope::Pod) if backends::store_files(imports) => Needs::Pod,
        Some(Scope::Pod) => Needs::Grant,
    }
}

/// Adds what the pod's spec needs to what its `program` does.
pub(crate) fn needs(spec: &PodSpec, program: Needs) -> Needs {
    let [container] = &spec.containers[..] else {
        return Needs::Pod;
    };
    let volumes = || spec.volumes.iter().flatten();
    let is_possible = spec.init_containers.as_ref().is_none_or(Vec::is_empty)
        && spec.ephemeral_containers.as_ref().is_none_or(Vec::is_empty)
        && container.lifecycle.is_none()
        // The next pod may have another image, if its tag was moved.
        && container.image_pull_policy.as_deref() != Some("Always")
        && volumes().all(can_recreate);
    let is_literal = |variable: &EnvVar| {
        let from = variable.value_from.as_ref();
        from.is_none_or(|from| from.field_ref.is_some() || from.resource_field_ref.is_some())
    };
    let mut mounts = container.volume_mounts.iter().flatten();
    let is_plain = container.env_from.as_ref().is_none_or(Vec::is_empty)
        && container.env.iter().flatten().all(is_literal)
        && mounts.all(|mount| mount.sub_path.is_none() && mount.sub_path_expr.is_none())
        // A token is of no use to a program without a network.
        && volumes().all(|volume| program == Needs::Nothing && is_default_token(volume));
    match (is_possible, is_plain) {
        (false, _) => Needs::Pod,
        (true, false) => program.max(Needs::Grant),
        (true, true) => program,
    }
}

fn is_default_token(volume: &Volume) -> bool {
    volume.projected.is_some() && volume.name.starts_with(TOKEN_VOLUME)
}

/// Whether a copy of the volume is as good as the one that the next pod gets.
fn can_recreate(volume: &Volume) -> bool {
    // Size limits are enforced only for pods.
    let is_scratch = |dir: &EmptyDirVolumeSource| {
        dir.size_limit.is_none() && dir.medium.as_deref().is_none_or(str::is_empty)
    };
    is_default_token(volume)
        || volume.projected.is_some() && !Part::Tokens.has(volume)
        || volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.empty_dir.as_ref().is_some_and(is_scratch)
}

/// A pod's address, shared with its warm standby. It is released with the last reference.
pub(crate) struct Address {
    /// Weak, because the node owns the standby.
    node: Weak<Node>,
    pub(crate) ip: IpAddr,
}

impl Address {
    pub(crate) fn new(node: &Arc<Node>, ip: IpAddr) -> Arc<Self> {
        let node = Arc::downgrade(node);
        Arc::new(Self { node, ip })
    }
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
    pub(crate) listener: Arc<Listener>,
    pub(crate) _address: Option<Arc<Address>>,
    /// Keeps its pod in the checkpoint.
    pub(crate) _saved: Option<Arc<[u8]>>,
    /// Its own volumes, if it has a new container, and when they expire.
    pub(crate) volumes: Option<(StandbyDir, Instant)>,
}

#[async_trait]
impl HttpHandler for Remaining {
    async fn handle(&self, request: Request<Body>) -> Result<Response<Body>, Undelivered> {
        if self
            .volumes
            .as_ref()
            .is_some_and(|(_, expiry)| *expiry < Instant::now())
        {
            return Err(Undelivered::Refused {
                request: Box::new(request),
                why: "the warm standby has expired",
            });
        }
        self.listener.handle(request).await
    }

    fn queued(&self) -> usize {
        self.listener.queued()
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
    /// Creates the log of a new standby.
    pub(crate) fn begin(&self, key: &SetKey) -> Arc<StandbyLog> {
        let words = Arc::new(StandbyLog::default());
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            // Remove the logs of dropped standbys before the map grows.
            all.retain(|_, words| words.strong_count() > 0);
        }
        all.insert(key.clone(), Arc::downgrade(&words));
        words
    }

    /// Moves a standby's output to the log of the ReplicaSet's new pod.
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
    fn needs_follow_from_the_spec_and_the_imports() {
        use Needs::{Address, Grant, Nothing, Pod};
        let check = |container: Value, volume: Value, import: &str, expect: Needs| {
            let mut spec = json!({"containers": [container], "volumes": []});
            spec["containers"][0]["name"] = json!("main");
            if !volume.is_null() {
                spec["volumes"] = json!([volume]);
            }
            let parsed: PodSpec = serde_json::from_value(spec.clone()).unwrap();
            let program = imports_need(&[import.to_owned()]);
            assert_eq!(needs(&parsed, program), expect, "{import} {spec}");
        };
        let own = "wasi:http/types@0.2.0";
        let sources = json!({"sources": [{"serviceAccountToken": {"path": "token"}}]});
        let token = json!({"name": "kube-api-access-x", "projected": sources});
        for (import, without_token, with_token) in [
            (own, Nothing, Nothing),
            ("wasi:http/outgoing-handler@0.2.0", Address, Grant),
            ("wasi:sockets/tcp@0.2.0", Address, Grant),
            ("wasi:keyvalue/store@0.2.0-draft2", Grant, Grant),
            ("fermyon:spin/sqlite@2.0.0", Pod, Pod),
        ] {
            check(json!({}), Value::Null, import, without_token);
            check(json!({}), token.clone(), import, with_token);
        }
        for (volume, expect) in [
            (json!({"name": "kube-api-access-a", "emptyDir": {}}), Grant),
            (json!({"name": "a", "secret": {"secretName": "a"}}), Grant),
            (json!({"name": "a", "configMap": {"name": "a"}}), Grant),
            (json!({"name": "a", "emptyDir": {"sizeLimit": "1Mi"}}), Pod),
            (
                json!({"name": "a", "persistentVolumeClaim": {"claimName": "a"}}),
                Pod,
            ),
            (json!({"name": "vault", "projected": sources}), Pod),
        ] {
            check(json!({}), volume, own, expect);
        }
        let env = |from: Value| json!({"env": [{"name": "A", "valueFrom": from}]});
        let file = json!({"name": "kube-api-access-x", "mountPath": "/t", "subPath": "token"});
        for (container, expect) in [
            (json!({"env": [{"name": "A", "value": "b"}]}), Nothing),
            (
                env(json!({"fieldRef": {"fieldPath": "metadata.name"}})),
                Nothing,
            ),
            (
                env(json!({"secretKeyRef": {"name": "a", "key": "b"}})),
                Grant,
            ),
            (json!({"envFrom": [{"configMapRef": {"name": "a"}}]}), Grant),
            (json!({"volumeMounts": [file]}), Grant),
            (json!({"lifecycle": {"preStop": {"exec": {}}}}), Pod),
            (json!({"imagePullPolicy": "Always"}), Pod),
        ] {
            check(container, token.clone(), own, expect);
        }
        let two = json!({"containers": [{"name": "a"}, {"name": "b"}]});
        assert_eq!(needs(&serde_json::from_value(two).unwrap(), Nothing), Pod);
    }
}
