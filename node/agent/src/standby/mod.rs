//! A warm standby: an HTTP container that outlives its pod and serves requests until the next pod is ready
//! (`euston_network::WarmStandbys`).
//!
//! It must respond as a new pod would. One that depends on nothing but its code and plain variables is a copy of the pod's
//! container. One that uses configuration, buckets or a token gets a new container, and serves only under a grant
//! ([`euston_api::standby`]), which is revoked when any of that changes.
//!
//! This file decides which kind a pod can have. [`handler`] serves its requests, and [`logs`] keeps its output.

pub(crate) mod handler;
pub(crate) mod logs;

use crate::volumes::populate::Part;
use euston_api::owners;
use euston_network::SetKey;
use euston_runtime::StandbyNeeds;
use k8s_openapi::api::core::v1::{EmptyDirVolumeSource, EnvVar, PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The name of the default token volume begins with this. Its token is valid for a year; others would need renewing.
const TOKEN_VOLUME: &str = "kube-api-access-";

/// Adds what the pod's spec needs to what its `program` does.
pub(crate) fn needs(spec: &PodSpec, program: StandbyNeeds) -> StandbyNeeds {
    let [container] = &spec.containers[..] else {
        return StandbyNeeds::Pod;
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
        && volumes().all(|volume| program == StandbyNeeds::Nothing && is_default_token(volume));
    match (is_possible, is_plain) {
        (false, _) => StandbyNeeds::Pod,
        (true, false) => program.max(StandbyNeeds::Grant),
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

/// The ReplicaSet that controls a pod.
pub(crate) fn replica_set(namespace: &str, meta: &ObjectMeta) -> Option<SetKey> {
    let owner = owners::controller_of(meta).filter(|owner| owner.kind == "ReplicaSet")?;
    Some((namespace.into(), owner.name.as_str().into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn needs_follow_from_the_spec_and_the_imports() {
        use StandbyNeeds::{Address, Grant, Nothing, Pod};
        let check = |container: Value, volume: Value, import: &str, expect: StandbyNeeds| {
            let mut spec = json!({"containers": [container], "volumes": []});
            spec["containers"][0]["name"] = json!("main");
            if !volume.is_null() {
                spec["volumes"] = json!([volume]);
            }
            let parsed: PodSpec = serde_json::from_value(spec.clone()).unwrap();
            let program = StandbyNeeds::of_imports(&[import.to_owned()]);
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
