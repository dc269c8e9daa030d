//! Resolves the tags of a revision's images once. The digests are stored in its status, and its pods use only those.
//!
//! The cluster's registry is queried directly. Only nodes have the mirrors, CAs and network access for other registries,
//! so a temporary pod pulls those images and its status reports their digests.

use std::time::Duration;

use euston_api::owners::is_controlled_by;
use euston_client::{Api, ObjectKey};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use kube::Client;
use kube::client::Body;

use super::conditions::Verdict;
use super::kinds::{ImageStatus, Images, Revision, labels};
use super::revision::waiting_error;
use super::workload::Workload;
use super::{World, write};
use crate::error::{Attempt, Error};

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The digests, or why they are not known yet.
pub(super) type Resolved = Result<Images, Verdict>;

fn containers(pod: &PodSpec) -> impl Iterator<Item = &Container> {
    pod.containers
        .iter()
        .chain(pod.init_containers.iter().flatten())
}

pub(super) fn containers_mut(pod: &mut PodSpec) -> impl Iterator<Item = &mut Container> {
    pod.containers
        .iter_mut()
        .chain(pod.init_containers.iter_mut().flatten())
}

/// The image, if it has a tag to resolve. With the policy `Never`, a node knows the image only by that tag.
fn unresolved(container: &Container) -> Option<&str> {
    let pulls = container.image_pull_policy.as_deref() != Some("Never");
    container
        .image
        .as_deref()
        .filter(|image| pulls && !image.contains('@'))
}

/// The repository and the tag or digest of an image in the cluster's registry. Both are safe in a URL path.
fn in_cluster_registry(image: &str) -> Option<(&str, &str)> {
    let has_host = image
        .split_once('/')
        .is_some_and(|(first, _)| first.contains(['.', ':']) || first == "localhost");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if has_host || image.contains("..") || !image.chars().all(is_plain) {
        return None;
    }
    let parts = image.split_once('@').or_else(|| image.split_once(':'));
    Some(parts.unwrap_or((image, "latest")))
}

/// The status for `pod`, with the digests in `found` by container name.
fn images(pod: &PodSpec, found: &[(&str, String)]) -> Images {
    let status = |container: &Container| {
        let digest = found.iter().find(|(name, _)| *name == container.name);
        let given = container.image.clone().filter(|image| image.contains('@'));
        ImageStatus {
            name: container.name.clone(),
            image_digest: digest.map(|(_, digest)| digest.clone()).or(given),
        }
    };
    Images {
        container_statuses: pod.containers.iter().map(status).collect(),
        init_container_statuses: pod.init_containers.iter().flatten().map(status).collect(),
    }
}

/// Replaces tags with the resolved digests.
pub(super) fn pin(pod: &mut PodSpec, images: &Images) {
    for container in containers_mut(pod) {
        let mut all = images
            .container_statuses
            .iter()
            .chain(&images.init_container_statuses);
        let status = all.find(|status| status.name == container.name);
        if let Some(digest) = status.and_then(|status| status.image_digest.clone()) {
            container.image = Some(digest);
        }
    }
}

/// The digests that `pod` reports for all tags in `spec`, once it has them.
fn reported<'a>(spec: &'a PodSpec, pod: &Pod) -> Option<Vec<(&'a str, String)>> {
    let status = pod.status.as_ref()?;
    let digest = |container: &'a Container| {
        let all = [&status.container_statuses, &status.init_container_statuses];
        let found = all
            .into_iter()
            .flatten()
            .flatten()
            .find(|one| one.name == container.name)?;
        let is_known = found.image_id.contains('@');
        is_known.then(|| (container.name.as_str(), found.image_id.clone()))
    };
    containers(spec)
        .filter(|one| unresolved(one).is_some())
        .map(digest)
        .collect()
}

/// `REPOSITORY@DIGEST`, or `None` if the cluster's registry has no such image.
async fn head(
    client: &Client,
    (repository, version): (&str, &str),
) -> Result<Option<String>, Error> {
    let failed =
        |why: String| Error::NotYet(format!("cannot resolve the image {repository}: {why}"));
    let request = http::Request::head(format!("/v2/{repository}/manifests/{version}"));
    let request = request
        .body(Body::empty())
        .map_err(|e| failed(e.to_string()))?;
    let response = tokio::time::timeout(REGISTRY_TIMEOUT, client.send(request)).await;
    let response = response.map_err(|e| failed(e.to_string()))?;
    let response = response.attempting(|| format!("resolve the image {repository}"))?;
    let digest = response.headers().get("docker-content-digest");
    match (
        response.status().as_u16(),
        digest.and_then(|one| one.to_str().ok()),
    ) {
        (200, Some(digest)) => Ok(Some(format!("{repository}@{digest}"))),
        (400 | 404, _) => Ok(None),
        (status, _) => Err(failed(format!("the registry responded with {status}"))),
    }
}

/// The shared cache omits the container statuses of running pods.
async fn read_pod(client: &Client, cached: &Pod) -> Result<Option<Pod>, Error> {
    let key = ObjectKey::of(&cached.metadata);
    let api: Api<Pod> = Api::namespaced(client.clone(), &key.namespace);
    api.get_opt(&key.name)
        .await
        .attempting(|| format!("read Pod {key}"))
}

fn resolver_key(revision: &Revision) -> ObjectKey {
    let namespace = revision.metadata.namespace.as_deref().unwrap_or_default();
    ObjectKey::new(namespace, &format!("{}-resolver", revision.name()))
}

/// Resolves the images of a revision that has no Deployment yet.
pub(super) async fn resolve(
    world: &World,
    revision: &Revision,
    workload: &Workload<'_>,
) -> Result<Resolved, Error> {
    let spec = revision.spec.pod_spec(&revision.metadata);
    let tags = containers(&spec).filter_map(|one| Some((one.name.as_str(), unresolved(one)?)));
    let local = tags.map(|(name, image)| Some((name, image, in_cluster_registry(image)?)));
    let Some(local) = local.collect::<Option<Vec<_>>>() else {
        return resolve_on_node(world, revision, workload, &spec).await;
    };
    let mut found = Vec::new();
    for (name, image, reference) in local {
        let Some(digest) = head(&world.shared.client, reference).await? else {
            let message =
                format!("Unable to fetch image {image:?}: it is not in the cluster's registry");
            return Ok(Err(Verdict::no("ContainerMissing", message)));
        };
        found.push((name, digest));
    }
    Ok(Ok(images(&spec, &found)))
}

async fn resolve_on_node(
    world: &World,
    revision: &Revision,
    workload: &Workload<'_>,
    spec: &PodSpec,
) -> Result<Resolved, Error> {
    let (client, key) = (&world.shared.client, resolver_key(revision));
    let pending = || Verdict::not_yet("ResolvingDigests", "");
    let Some(cached) = world.shared.informers.pods.get_key(&key) else {
        let mut pod = Pod {
            metadata: workload.meta(key.name.to_string()),
            spec: Some(spec.clone()),
            status: None,
        };
        // The revision's Service must not select it.
        pod.metadata
            .labels
            .get_or_insert_default()
            .remove(labels::REVISION_UID);
        for container in pod.spec.iter_mut().flat_map(containers_mut) {
            if unresolved(container).is_some() {
                container.image_pull_policy = Some("Always".to_owned());
            }
        }
        let created = write::refusal(write::create_missing(client, &pod).await)?;
        return Ok(Err(created.err().unwrap_or_else(pending)));
    };
    let uid = revision.metadata.uid.as_deref().unwrap_or_default();
    let pod = read_pod(client, &cached).await?;
    let Some(pod) = pod.filter(|pod| is_controlled_by(&pod.metadata, uid)) else {
        return Ok(Err(pending()));
    };
    if let Some(found) = reported(spec, &pod) {
        return Ok(Ok(images(spec, &found)));
    }
    if phase(&pod) == Some("Failed") {
        remove_resolver(world, revision).await?;
    }
    Ok(Err(waiting_error(&pod).unwrap_or_else(pending)))
}

/// Resolves the images of a revision whose Deployment an older version created, to those that one of its pods runs.
/// A digest is used only if the cluster's registry has it; otherwise the next pod might not start.
pub(super) async fn adopt(
    client: &Client,
    revision: &Revision,
    running: &Pod,
) -> Result<Option<Images>, Error> {
    let spec = revision.spec.pod_spec(&revision.metadata);
    let pod = read_pod(client, running).await?;
    let Some(candidates) = pod.and_then(|pod| reported(&spec, &pod)) else {
        return Ok(None);
    };
    let mut found = Vec::new();
    for (name, digest) in candidates {
        if let Some(reference) = in_cluster_registry(&digest) {
            found.extend(head(client, reference).await?.map(|digest| (name, digest)));
        }
    }
    Ok(Some(images(&spec, &found)))
}

pub(super) fn phase(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.phase.as_deref()
}

/// Deletes the temporary pod, if there is one.
pub(super) async fn remove_resolver(world: &World, revision: &Revision) -> Result<(), Error> {
    match world.shared.informers.pods.get_key(&resolver_key(revision)) {
        Some(pod) if pod.metadata.deletion_timestamp.is_none() => {
            write::delete(&world.shared.client, revision, &*pod).await
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_plain_names_without_a_host_are_in_the_cluster_registry() {
        for (image, expect) in [
            ("hello", Some(("hello", "latest"))),
            ("team/hello:v1.2", Some(("team/hello", "v1.2"))),
            ("hello@sha256:ab", Some(("hello", "sha256:ab"))),
            ("ghcr.io/a/b:v1", None),
            ("localhost/a", None),
            ("a/../../api?x", None),
        ] {
            assert_eq!(in_cluster_registry(image), expect, "{image}");
        }
    }

    #[test]
    fn every_tag_is_pinned_to_the_digest_that_a_pod_reports() {
        let mut spec: PodSpec = serde_json::from_value(json!({
            "initContainers": [{"name": "init", "image": "a:v1"}],
            "containers": [{"name": "web", "image": "b:v1"}, {"name": "given", "image": "c@sha256:3"},
                {"name": "cached", "image": "d:v1", "imagePullPolicy": "Never"}],
        }))
        .unwrap();
        let pod = |web: &str| -> Pod {
            let status = json!({"initContainerStatuses": [{"name": "init", "imageID": "a@sha256:1"}],
                "containerStatuses": [{"name": "web", "imageID": web}]});
            serde_json::from_value(json!({"status": status})).unwrap()
        };
        assert_eq!(reported(&spec, &pod("")), None);
        let resolved = images(&spec, &reported(&spec, &pod("b@sha256:2")).unwrap());
        pin(&mut spec, &resolved);
        let pinned: Vec<_> = containers(&spec)
            .flat_map(|one| one.image.clone())
            .collect();
        assert_eq!(pinned, ["b@sha256:2", "c@sha256:3", "d:v1", "a@sha256:1"]);
    }
}
