//! Limits on what a pod keeps on the disk of its node, and in volumes in memory. A guest is not stopped in the middle of a
//! write: the pod is evicted when it has passed a limit, as with the kubelet
//! (<https://kubernetes.io/docs/concepts/storage/ephemeral-storage/>).

use super::{image_files, tree};
use crate::layout::volume_dir;
use euston_api::quantity::{Format, Quantity};
use euston_runtime::disk::on_disk_for;
use k8s_openapi::api::core::v1::{Container, PodSpec};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The measuring interval, as in the kubelet.
const EVERY: Duration = Duration::from_secs(10);
const STORAGE: &str = "ephemeral-storage";

/// What a limit is on.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    /// An `emptyDir` volume.
    Volume(String),
    /// A container's logs, and what it writes outside volumes.
    Container(String),
    /// All that a pod has on the disk.
    Pod,
}

/// A size limit.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Limit {
    part: Part,
    most: Quantity,
}

impl Limit {
    /// The bytes of this part that came from images.
    fn image_bytes(&self, pod_dir: &Path) -> u64 {
        match &self.part {
            Part::Volume(_) => 0,
            Part::Container(name) => image_files::baseline(&pod_dir.join(name)),
            Part::Pod => {
                let containers = std::fs::read_dir(pod_dir).into_iter().flatten().flatten();
                containers
                    .map(|dir| image_files::baseline(&dir.path()))
                    .sum()
            }
        }
    }

    fn place(&self, pod_dir: &Path) -> PathBuf {
        match &self.part {
            Part::Volume(name) => volume_dir(pod_dir, name),
            Part::Container(name) => pod_dir.join(name),
            Part::Pod => pod_dir.to_owned(),
        }
    }
}

/// The eviction message, as Kubernetes words it.
impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let most = &self.most;
        match &self.part {
            Part::Volume(name) => {
                write!(
                    f,
                    "Usage of EmptyDir volume {name:?} exceeds the limit \"{most}\"."
                )
            }
            Part::Container(name) => write!(
                f,
                "Container {name} exceeded its local ephemeral storage limit \"{most}\"."
            ),
            Part::Pod => write!(
                f,
                "Pod ephemeral local storage usage exceeds the total limit of containers {most}."
            ),
        }
    }
}

fn limit_of(container: &Container, resource: &str) -> Option<Quantity> {
    let limits = container.resources.as_ref()?.limits.as_ref()?;
    Quantity::from_api(limits.get(resource)?).ok()
}

/// The limits of a pod. Its volumes come first, then the pod and its containers, as the kubelet looks at them.
fn limits(spec: &PodSpec) -> Vec<Limit> {
    let mut all = volumes(spec);
    let containers = || spec.containers.iter();
    let before = || spec.init_containers.iter().flatten();
    let stays = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
    let sum = containers()
        .chain(before().filter(stays))
        .filter_map(|container| limit_of(container, STORAGE))
        .reduce(Quantity::plus);
    let passing = before().filter_map(|container| limit_of(container, STORAGE));
    let total = passing.chain(sum).max();
    let own = containers().chain(before()).filter_map(|container| {
        Some(Limit {
            part: Part::Container(container.name.clone()),
            most: limit_of(container, STORAGE)?,
        })
    });
    all.extend(total.map(|most| Limit {
        part: Part::Pod,
        most,
    }));
    all.extend(own);
    all.retain(|limit| !limit.most.is_zero());
    all
}

/// The limits of `emptyDir` volumes. One in memory is also bounded by the containers' memory
/// limits, if all have one, because on Linux it counts against those.
fn volumes(spec: &PodSpec) -> Vec<Limit> {
    let memory = spec
        .containers
        .iter()
        .map(|container| limit_of(container, "memory"))
        .try_fold(Quantity::ZERO, |sum, one| Some(sum.plus(one?)));
    let volumes = spec.volumes.iter().flatten();
    let limited = volumes.filter_map(|volume| {
        let empty = volume.empty_dir.as_ref()?;
        let own = empty
            .size_limit
            .as_ref()
            .and_then(|q| Quantity::from_api(q).ok());
        let in_memory = empty.medium.as_deref() == Some("Memory");
        let all = [own, memory.filter(|_| in_memory)];
        let most = all.into_iter().flatten().filter(|q| !q.is_zero()).min()?;
        Some(Limit {
            part: Part::Volume(volume.name.clone()),
            most,
        })
    });
    limited.collect()
}

/// The limits on what a pod keeps.
pub(crate) struct Limits(Vec<Limit>);

impl Limits {
    /// `None` if there are none.
    pub(crate) fn of(spec: Option<&PodSpec>) -> Option<Self> {
        let limits = spec.map(limits).unwrap_or_default();
        (!limits.is_empty()).then_some(Self(limits))
    }

    /// Waits until the pod exceeds a limit, and returns the eviction message.
    pub(crate) async fn passed(&self, pod_dir: &Path) -> String {
        let tenant = super::space::tenant(pod_dir);
        loop {
            let (pod_dir, limits) = (pod_dir.to_owned(), self.0.clone());
            let look = on_disk_for(&tenant, move || {
                limits.iter().find_map(|limit| over(&pod_dir, limit))
            });
            match look.await {
                Ok(Some(message)) => return message,
                Ok(None) => {}
                Err(error) => tracing::error!(%error, "cannot measure a pod's disk usage"),
            }
            tokio::time::sleep(EVERY).await;
        }
    }
}

fn over(pod_dir: &Path, limit: &Limit) -> Option<String> {
    let before = limit.image_bytes(pod_dir);
    match tree::size(&limit.place(pod_dir)) {
        Ok(used) => {
            // A root may be created or removed during the measurement.
            let images = before.max(limit.image_bytes(pod_dir));
            let used = i64::try_from(used.bytes.saturating_sub(images)).unwrap_or(i64::MAX);
            let passed = Quantity::from_value(used, Format::BinarySi) > limit.most;
            passed.then(|| limit.to_string())
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        // What cannot be measured could hold anything.
        Err(error) => Some(format!("{limit} It could not be measured: {error}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn spec(memory: &[Option<&str>], empty: Value) -> PodSpec {
        let containers: Vec<Value> = memory
            .iter()
            .map(|limit| json!({"name": "c", "resources": {"limits": limit.map(|l| json!({"memory": l}))}}))
            .collect();
        let volumes = json!([{"name": "v", "emptyDir": empty}, {"name": "w", "emptyDir": {}}]);
        serde_json::from_value(json!({"containers": containers, "volumes": volumes})).unwrap()
    }

    #[test]
    fn limits_are_the_volumes_own_and_those_on_memory() {
        let check = |memory: &[Option<&str>], empty: Value, expect: Option<&str>| {
            let found = volumes(&spec(memory, empty.clone()));
            let found: Vec<String> = found.iter().map(|l| l.most.to_string()).collect();
            assert_eq!(found, Vec::from_iter(expect), "{memory:?} {empty}");
        };
        let sized = json!({"sizeLimit": "10Mi"});
        check(&[None], json!({}), None);
        check(&[None], json!({"sizeLimit": "0"}), None);
        check(&[Some("1Mi")], sized, Some("10Mi"));
        let memory = json!({"medium": "Memory"});
        check(&[Some("1Mi"), Some("2Mi")], memory.clone(), Some("3Mi"));
        check(&[Some("1Mi"), None], memory, None);
        check(
            &[Some("1Mi")],
            json!({"medium": "Memory", "sizeLimit": "10Mi"}),
            Some("1Mi"),
        );
        check(
            &[None],
            json!({"medium": "Memory", "sizeLimit": "10Mi"}),
            Some("10Mi"),
        );
    }

    #[test]
    fn storage_is_limited_for_each_container_and_for_all() {
        let check = |init: Value, containers: [Option<&str>; 2], expect: &[&str]| {
            let containers = containers.map(|limit| {
                json!({"name": "c", "resources": {"limits": {STORAGE: limit.unwrap_or("0")}}})
            });
            let spec = json!({"initContainers": init, "containers": containers});
            let found = limits(&serde_json::from_value(spec).unwrap());
            let found: Vec<String> = found.iter().map(ToString::to_string).collect();
            assert_eq!(found.len(), expect.len(), "{found:?}");
            for (found, expect) in found.iter().zip(expect) {
                assert!(found.contains(expect), "{found} {expect}");
            }
        };
        let init = |limit: &str, policy: Option<&str>| {
            let resources = json!({"limits": {STORAGE: limit}});
            json!([{"name": "i", "restartPolicy": policy, "resources": resources}])
        };
        check(Value::Null, [None, None], &[]);
        check(
            Value::Null,
            [Some("1Gi"), Some("2Gi")],
            &["containers 3Gi.", "c exceeded", "limit \"2Gi\"."],
        );
        check(
            init("5Gi", None),
            [Some("1Gi"), None],
            &["containers 5Gi.", "\"1Gi\"", "Container i exceeded"],
        );
        check(
            init("5Gi", Some("Always")),
            [Some("1Gi"), None],
            &["containers 6Gi.", "\"1Gi\"", "\"5Gi\""],
        );
    }

    #[tokio::test]
    async fn a_container_that_writes_too_much_is_named() {
        let root = tempfile::tempdir().unwrap();
        let spec = json!({"containers": [
            {"name": "a", "resources": {"limits": {STORAGE: "64Ki"}}},
            {"name": "b", "resources": {"limits": {STORAGE: "1Gi"}}},
        ]});
        let spec = serde_json::from_value(spec).unwrap();
        for name in ["a", "b"] {
            std::fs::create_dir_all(root.path().join(name).join("0.root/tmp")).unwrap();
            std::fs::write(root.path().join(name).join("0.root/tmp/f"), [1; 100_000]).unwrap();
        }
        assert_eq!(
            Limits::of(Some(&spec)).unwrap().passed(root.path()).await,
            "Container a exceeded its local ephemeral storage limit \"64Ki\"."
        );
    }

    #[test]
    fn the_files_of_an_image_do_not_count() {
        let (image, pod) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(image.path().join("f"), [1; 100_000]).unwrap();
        let root = pod.path().join("a/0.root");
        std::fs::create_dir_all(&root).unwrap();
        image_files::ImageFiles::new(image.path().into(), ())
            .populate(&root, tree::size(image.path()).unwrap().bytes, false)
            .unwrap();
        let spec =
            json!({"containers": [{"name": "a", "resources": {"limits": {STORAGE: "64Ki"}}}]});
        let limits = limits(&serde_json::from_value(spec).unwrap());
        let exceeded = || {
            limits
                .iter()
                .filter_map(|limit| over(pod.path(), limit))
                .count()
        };
        assert_eq!(exceeded(), 0);
        std::fs::copy(root.join("f"), root.join("g")).unwrap();
        assert_eq!(exceeded(), 2);
    }

    #[tokio::test]
    async fn a_volume_that_is_too_full_is_named() {
        let root = tempfile::tempdir().unwrap();
        let spec = spec(&[None], json!({"sizeLimit": "64Ki"}));
        let place = volume_dir(root.path(), "v");
        std::fs::create_dir_all(&place).unwrap();
        assert_eq!(over(root.path(), &limits(&spec)[0]), None);
        std::fs::write(place.join("f"), vec![1; 100_000]).unwrap();
        assert_eq!(
            Limits::of(Some(&spec)).unwrap().passed(root.path()).await,
            "Usage of EmptyDir volume \"v\" exceeds the limit \"64Ki\"."
        );
    }
}
