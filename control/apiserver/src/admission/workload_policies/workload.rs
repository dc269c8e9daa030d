//! The pod, or the template for pods, that an object contains.

use std::borrow::Cow;

use euston_knative::template::Template;
use euston_model::kind::Names;
use euston_model::object::AnyObject;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{
    Pod, PodSpec, PodTemplate, PodTemplateSpec, ReplicationController,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde_json::{Value, json};

/// A pod or a pod template.
pub(super) struct Workload<'a> {
    pub(super) metadata: Cow<'a, ObjectMeta>,
    pub(super) spec: Cow<'a, PodSpec>,
    pub(super) is_pod: bool,
}

impl<'a> Workload<'a> {
    /// `None` for an object of a kind that runs no pods.
    pub(super) fn of(names: &Names, object: &'a dyn AnyObject) -> Option<Self> {
        if let Some(pod) = object.as_any().downcast_ref::<Pod>() {
            return Some(Self {
                metadata: Cow::Borrowed(&pod.metadata),
                spec: Cow::Borrowed(pod.spec.as_ref()?),
                is_pod: true,
            });
        }
        let (metadata, spec) = match built_in_template(names, object) {
            Some(template) => (
                template.metadata.as_ref().map(Cow::Borrowed),
                Cow::Borrowed(template.spec.as_ref()?),
            ),
            None => {
                let template = custom_template(names, object)?;
                (
                    template.metadata.map(Cow::Owned),
                    Cow::Owned(template.spec?),
                )
            }
        };
        Some(Self {
            metadata: metadata.unwrap_or_default(),
            spec,
            is_pod: false,
        })
    }

    /// The name and the image of every container.
    pub(super) fn images(&self) -> Vec<(&str, &str)> {
        let spec = &*self.spec;
        let lasting = spec
            .init_containers
            .iter()
            .flatten()
            .chain(&spec.containers);
        let ephemeral = spec.ephemeral_containers.iter().flatten();
        let all = lasting
            .map(|c| (&c.name, &c.image))
            .chain(ephemeral.map(|c| (&c.name, &c.image)));
        all.map(|(name, image)| (name.as_str(), image.as_deref().unwrap_or_default()))
            .collect()
    }
}

fn built_in_template<'a>(names: &Names, object: &'a dyn AnyObject) -> Option<&'a PodTemplateSpec> {
    let any = object.as_any();
    macro_rules! spec {
        ($kind:ty) => {
            any.downcast_ref::<$kind>()?.spec
        };
    }
    match names.kind.as_str() {
        "CronJob" => Some(&spec!(CronJob).job_template.spec.as_ref()?.template),
        "DaemonSet" => Some(&spec!(DaemonSet).template),
        "Deployment" => Some(&spec!(Deployment).template),
        "Job" => Some(&spec!(Job).as_ref()?.template),
        "PodTemplate" => any.downcast_ref::<PodTemplate>()?.template.as_ref(),
        "ReplicaSet" => spec!(ReplicaSet).template.as_ref(),
        "ReplicationController" => spec!(ReplicationController).as_ref()?.template.as_ref(),
        "StatefulSet" => Some(&spec!(StatefulSet).template),
        _ => None,
    }
}

/// For the kinds that built-in controllers translate into Deployments, whose own warnings no user would see.
fn custom_template(names: &Names, object: &dyn AnyObject) -> Option<PodTemplateSpec> {
    let spec = || {
        let mut object: Value = serde_json::from_slice(&object.to_json().ok()?).ok()?;
        Some(object.get_mut("spec")?.take())
    };
    match (names.group.as_str(), names.kind.as_str()) {
        (euston_knative::GROUP, "Service" | "Configuration") => {
            let template = Template::deserialize(&spec()?["template"]).ok()?;
            Some(PodTemplateSpec {
                spec: Some(template.spec.pod_spec(&template.metadata)),
                metadata: Some(template.metadata),
            })
        }
        ("core.spinkube.dev", "SpinApp") => {
            let spec = spec()?;
            let container = json!({"name": object.meta().name, "image": spec["image"]});
            let pod = json!({"spec": {"containers": [container], "volumes": spec["volumes"]}});
            euston_json::from_value(&pod).ok()
        }
        _ => None,
    }
}
