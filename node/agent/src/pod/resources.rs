//! A container's requests and limits, and resizing them in place (KEP-1287).

use euston_api::quantity;
use k8s_openapi::api::core::v1 as core;

/// Requests and limits, and which of them need a restart.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Resources {
    /// As the spec has them.
    pub(crate) wanted: core::ResourceRequirements,
    restart_for_cpu: bool,
    restart_for_memory: bool,
}

impl Resources {
    pub(crate) fn of(container: &core::Container) -> Self {
        let restarts = |resource: &str| {
            container.resize_policy.iter().flatten().any(|policy| {
                policy.resource_name == resource && policy.restart_policy == "RestartContainer"
            })
        };
        Self {
            wanted: container.resources.clone().unwrap_or_default(),
            restart_for_cpu: restarts("cpu"),
            restart_for_memory: restarts("memory"),
        }
    }

    /// As the runtime takes them.
    pub(crate) fn for_runtime(&self) -> euston_runtime::Resources {
        euston_runtime::Resources {
            memory_limit_bytes: self.memory_limit(),
            cpu_request_millis: self.cpu_request(),
            cpu_limit_millis: self.cpu_limit(),
        }
    }

    /// Bytes of memory that it may hold.
    pub(crate) fn memory_limit(&self) -> Option<u64> {
        let milli = milli(self.wanted.limits.as_ref(), "memory").filter(|milli| *milli > 0)?;
        u64::try_from(milli / 1000).ok()
    }

    /// The CPU request in millicores.
    pub(crate) fn cpu_request(&self) -> Option<u32> {
        u32::try_from(milli(self.wanted.requests.as_ref(), "cpu")?).ok()
    }

    /// The CPU limit in millicores.
    pub(crate) fn cpu_limit(&self) -> Option<u32> {
        let milli = milli(self.wanted.limits.as_ref(), "cpu").filter(|milli| *milli > 0)?;
        u32::try_from(milli).ok()
    }

    /// Whether the policy wants a restart for the step from `before`.
    pub(crate) fn needs_restart(&self, before: &Self) -> bool {
        let changed = |name: &str| {
            let of = |resources: &Self| {
                let wanted = &resources.wanted;
                [&wanted.limits, &wanted.requests].map(|list| milli(list.as_ref(), name))
            };
            of(self) != of(before)
        };
        self.restart_for_cpu && changed("cpu") || self.restart_for_memory && changed("memory")
    }
}

type Amounts =
    std::collections::BTreeMap<String, k8s_openapi::apimachinery::pkg::api::resource::Quantity>;

fn milli(amounts: Option<&Amounts>, name: &str) -> Option<i64> {
    quantity::parse_milli(amounts?.get(name)?)
}

/// A pod's effective requests, in millicores and bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    pub(crate) cpu_millis: i64,
    pub(crate) memory_bytes: i64,
}

impl Requests {
    /// Those of a pod: its containers and sidecars together, or its largest init container, and
    /// its overhead, as the scheduler counts.
    pub(crate) fn of(spec: &core::PodSpec) -> Self {
        let of = |list: Option<&Amounts>| Self {
            cpu_millis: milli(list, "cpu").unwrap_or(0),
            memory_bytes: milli(list, "memory").unwrap_or(0) / 1000,
        };
        let wanted = |container: &core::Container| {
            of(container
                .resources
                .as_ref()
                .and_then(|resources| resources.requests.as_ref()))
        };
        let mut together = Self::default();
        let mut most = Self::default();
        for container in spec.init_containers.iter().flatten() {
            let wants = wanted(container);
            if container.restart_policy.as_deref() == Some("Always") {
                together = together.plus(wants);
                most = most.max(together);
            } else {
                most = most.max(together.plus(wants));
            }
        }
        for container in &spec.containers {
            together = together.plus(wanted(container));
        }
        most.max(together).plus(of(spec.overhead.as_ref()))
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_add(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.saturating_sub(other.cpu_millis),
            memory_bytes: self.memory_bytes.saturating_sub(other.memory_bytes),
        }
    }

    fn max(self, other: Self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.max(other.cpu_millis),
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
        }
    }

    /// The resource of which this is more than `room`, if any.
    pub(crate) fn beyond(self, room: Self) -> Option<&'static str> {
        if self.cpu_millis > room.cpu_millis {
            Some("cpu")
        } else if self.memory_bytes > room.memory_bytes {
            Some("memory")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn resources(limits: Value, policy: Value) -> Resources {
        let container =
            json!({"name": "c", "resources": {"limits": limits}, "resizePolicy": policy});
        Resources::of(&serde_json::from_value(container).unwrap())
    }

    #[test]
    fn a_resize_restarts_where_the_policy_says_so() {
        let before = resources(json!({"cpu": "1", "memory": "64Mi"}), json!([]));
        assert_eq!(
            (before.cpu_limit(), before.memory_limit()),
            (Some(1000), Some(64 << 20))
        );
        let policy = |cpu: &str, memory: &str| json!([{"resourceName": "cpu", "restartPolicy": cpu}, {"resourceName": "memory", "restartPolicy": memory}]);
        let (stays, ends) = ("NotRequired", "RestartContainer");
        for (limits, policy, expect) in [
            (
                json!({"cpu": "2", "memory": "64Mi"}),
                policy(stays, ends),
                false,
            ),
            (
                json!({"cpu": "2", "memory": "64Mi"}),
                policy(ends, stays),
                true,
            ),
            (
                json!({"cpu": "1000m", "memory": "65536Ki"}),
                policy(ends, ends),
                false,
            ),
            (
                json!({"cpu": "1", "memory": "1Gi"}),
                policy(stays, ends),
                true,
            ),
        ] {
            let after = resources(limits.clone(), policy.clone());
            assert_eq!(after.needs_restart(&before), expect, "{limits} {policy}");
        }
    }

    #[test]
    fn a_pod_asks_for_what_runs_together_or_for_its_largest_beginning() {
        let container = |name: &str, cpu: &str, policy: Value| json!({"name": name, "restartPolicy": policy, "resources": {"requests": {"cpu": cpu}}});
        for (init, sidecar, main, expect) in [
            ("0", "100m", "200m", 300),
            ("500m", "100m", "200m", 500),
            ("250m", "100m", "200m", 300),
        ] {
            let spec = json!({
                "initContainers": [container("i", init, json!(null)), container("s", sidecar, json!("Always"))],
                "containers": [container("m", main, json!(null))],
            });
            let asked = Requests::of(&serde_json::from_value(spec).unwrap());
            assert_eq!(asked.cpu_millis, expect, "{init} {sidecar} {main}");
        }
    }
}
