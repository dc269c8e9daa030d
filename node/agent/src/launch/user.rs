//! The user that a container's programs see.

use k8s_openapi::api::core::v1::{Container, PodSpec};

const NOBODY: u32 = 65_534;

/// The IDs of the user and the group.
pub(super) fn of(pod: &PodSpec, container: &Container) -> (u32, u32) {
    let own = container.security_context.as_ref();
    let own = own
        .map(|s| (s.run_as_user, s.run_as_group, s.run_as_non_root))
        .unwrap_or_default();
    let pod = pod.security_context.as_ref();
    let pod = pod
        .map(|s| (s.run_as_user, s.run_as_group, s.run_as_non_root))
        .unwrap_or_default();
    let [user, group] = [own.0.or(pod.0), own.1.or(pod.1)].map(|id| u32::try_from(id?).ok());
    match (user, own.2.or(pod.2)) {
        (None, Some(true)) => (NOBODY, group.unwrap_or(NOBODY)),
        _ => (user.unwrap_or(0), group.unwrap_or(0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_container_overrides_its_pod_and_the_default_is_root() {
        for (pod, own, expected) in [
            (json!({}), json!({}), (0, 0)),
            (
                json!({"runAsUser": 1, "runAsGroup": 2}),
                json!({"runAsUser": 3}),
                (3, 2),
            ),
            (json!({"runAsNonRoot": true}), json!({}), (NOBODY, NOBODY)),
            (
                json!({"runAsNonRoot": true}),
                json!({"runAsUser": 3}),
                (3, 0),
            ),
        ] {
            let spec = json!({"securityContext": pod, "containers": [{"securityContext": own}]});
            let spec: PodSpec = from_value(spec).unwrap();
            assert_eq!(of(&spec, &spec.containers[0]), expected);
        }
    }
}
