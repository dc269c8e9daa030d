//! Creates pods from templates. Identical pods share one encoded body, and only the metadata of
//! each response is decoded.

use bytes::Bytes;
use http::HeaderValue;
use http::header::ACCEPT;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::core::Request;
use kube::{Client, Resource};
use serde::Deserialize;

use crate::claim::controller_reference;
use crate::error::{Attempt, Error};

/// A pod of `owner`. Unless the caller sets a name, the API server derives one from `generateName`.
pub(crate) fn pod<O: Resource<DynamicType = ()>>(owner: &O, template: PodTemplateSpec) -> Pod {
    let meta = template.metadata.unwrap_or_default();
    let owner_name = owner.meta().name.as_deref().unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            generate_name: Some(format!("{owner_name}-")),
            namespace: owner.meta().namespace.clone(),
            labels: meta.labels,
            annotations: meta.annotations,
            finalizers: meta.finalizers,
            owner_references: Some(vec![controller_reference(owner)]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}

/// Encodes the pod as JSON.
pub(crate) fn encode(pod: &Pod) -> Result<Bytes, Error> {
    euston_json::to_vec(pod)
        .map(Bytes::from)
        .map_err(kube::Error::SerdeError)
        .attempting(|| {
            let meta = &pod.metadata;
            let name = meta.name.as_ref().or(meta.generate_name.as_ref());
            format!("encode pod {}", name.map_or("", String::as_str))
        })
}

/// The only part of the response that is decoded.
#[derive(Deserialize)]
struct Created {
    metadata: ObjectMeta,
}

/// Creates one pod from an encoded body and returns its metadata without `managedFields`.
pub(crate) async fn post(
    client: &Client,
    namespace: &str,
    body: &Bytes,
) -> Result<ObjectMeta, Error> {
    let attempt = || format!("create a pod in namespace {namespace}");
    let mut request = Request::new(Pod::url_path(&(), Some(namespace)))
        .create(&PostParams::default(), body.to_vec())
        .map_err(kube::Error::BuildRequest)
        .attempting(attempt)?;
    let accept = HeaderValue::from_static(euston_client::LEAN);
    request.headers_mut().insert(ACCEPT, accept);
    let created: Created = client.request(request).await.attempting(attempt)?;
    Ok(created.metadata)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::apps::v1::ReplicaSet;
    use serde_json::json;

    #[test]
    fn a_pod_follows_its_template() {
        let rs: ReplicaSet = serde_json::from_value(json!({
            "metadata": {"name": "web-5d9c", "namespace": "ns", "uid": "u1"},
            "spec": {
                "selector": {"matchLabels": {"app": "web"}},
                "template": {
                    "metadata": {"labels": {"app": "web"}, "annotations": {"a": "1"}, "finalizers": ["f/x"], "name": "ignored"},
                    "spec": {"containers": [{"name": "c", "image": "web:v1"}]},
                },
            },
        }))
        .unwrap();
        let pod = pod(&rs, rs.spec.template.clone().unwrap());
        let encoded: serde_json::Value = serde_json::from_slice(&encode(&pod).unwrap()).unwrap();
        assert_eq!(
            encoded,
            json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {
                    "generateName": "web-5d9c-", "namespace": "ns", "labels": {"app": "web"}, "annotations": {"a": "1"},
                    "finalizers": ["f/x"],
                    "ownerReferences": [{
                        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-5d9c", "uid": "u1",
                        "controller": true, "blockOwnerDeletion": true,
                    }],
                },
                "spec": {"containers": [{"name": "c", "image": "web:v1"}]},
            })
        );
    }
}
