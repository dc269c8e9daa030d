//! Builds a Job's pods from its template.

use bytes::Bytes;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{
    Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod, PodSpec,
};

use super::plan::PodToCreate;
use super::pod::{COMPLETION_INDEX, INDEX_FAILURES, INDEX_IGNORED, TRACKING};
use crate::error::Error;
use crate::podcontrol;

/// Environment variable with the index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// Longest `generateName`, in bytes, to which the API server adds five without cutting it.
const GENERATE_NAME_BYTES_MAX: usize = 58;

/// The JSON of a pod of `job`.
pub(super) fn encode(job: &Job, birth: &PodToCreate) -> Result<Bytes, Error> {
    podcontrol::encode(&pod(job, birth))
}

fn pod(job: &Job, birth: &PodToCreate) -> Pod {
    let template = job.spec.as_ref().map(|spec| spec.template.clone());
    let name = job.metadata.name.as_deref().unwrap_or_default();
    let mut pod = podcontrol::pod(job, template.unwrap_or_default());
    let meta = &mut pod.metadata;
    let finalizers = meta.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|finalizer| finalizer == TRACKING) {
        finalizers.push(TRACKING.to_owned());
    }
    if let Some(index) = birth.index {
        meta.generate_name = Some(indexed_name(name, index));
        let number = index.to_string();
        let annotations = meta.annotations.get_or_insert_default();
        if let Some((failures, ignored)) = birth.failures {
            annotations.insert(INDEX_FAILURES.to_owned(), failures.to_string());
            if ignored > 0 {
                annotations.insert(INDEX_IGNORED.to_owned(), ignored.to_string());
            }
        }
        annotations.insert(COMPLETION_INDEX.to_owned(), number.clone());
        meta.labels
            .get_or_insert_default()
            .insert(COMPLETION_INDEX.to_owned(), number);
        if let Some(spec) = &mut pod.spec {
            spec.hostname = Some(format!("{name}-{index}"));
            tell_index(spec);
        }
    }
    pod
}

/// Truncates the Job's name so that the index always fits.
fn indexed_name(name: &str, index: i32) -> String {
    let end = format!("-{index}-");
    let room = GENERATE_NAME_BYTES_MAX.saturating_sub(end.len());
    let name = name.get(..room).unwrap_or(name);
    format!("{name}{end}")
}

fn tell_index(spec: &mut PodSpec) {
    let variable = EnvVar {
        name: INDEX_VARIABLE.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: format!("metadata.labels['{COMPLETION_INDEX}']"),
                ..ObjectFieldSelector::default()
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    };
    let add = |container: &mut Container| {
        let variables = container.env.get_or_insert_default();
        if !variables.iter().any(|known| known.name == INDEX_VARIABLE) {
            variables.push(variable.clone());
        }
    };
    let init = spec.init_containers.iter_mut().flatten();
    init.chain(&mut spec.containers).for_each(add);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn made(name: &str, birth: &PodToCreate) -> Value {
        let job = json!({
            "metadata": { "name": name, "namespace": "ns", "uid": "u1" },
            "spec": { "template": {
                "metadata": { "labels": { "a": "b" } },
                "spec": { "containers": [{ "name": "c", "image": "i" }], "restartPolicy": "Never" },
            } },
        });
        let job: Job = serde_json::from_value(job).unwrap();
        serde_json::from_slice(&encode(&job, birth).unwrap()).unwrap()
    }

    #[test]
    fn a_pod_follows_its_template_and_is_tracked() {
        let pod = made("pi", &PodToCreate::default());
        let meta = &pod["metadata"];
        assert_eq!(meta["generateName"], "pi-");
        assert_eq!(meta["finalizers"], json!([TRACKING]));
        assert_eq!(meta["labels"], json!({ "a": "b" }));
        assert_eq!(meta["ownerReferences"][0]["kind"], "Job");
        assert_eq!(
            pod["spec"],
            json!({ "containers": [{ "name": "c", "image": "i" }], "restartPolicy": "Never" })
        );
    }

    #[test]
    fn a_pod_of_an_indexed_job_knows_its_index() {
        let birth = PodToCreate {
            index: Some(7),
            failures: Some((2, 0)),
        };
        let pod = made("pi", &birth);
        let meta = &pod["metadata"];
        assert_eq!(meta["generateName"], "pi-7-");
        assert_eq!(meta["labels"], json!({ "a": "b", COMPLETION_INDEX: "7" }));
        assert_eq!(
            meta["annotations"],
            json!({ COMPLETION_INDEX: "7", INDEX_FAILURES: "2" })
        );
        assert_eq!(pod["spec"]["hostname"], "pi-7");
        let env = &pod["spec"]["containers"][0]["env"][0];
        assert_eq!(env["name"], "JOB_COMPLETION_INDEX");
        assert_eq!(
            env["valueFrom"]["fieldRef"]["fieldPath"],
            "metadata.labels['batch.kubernetes.io/job-completion-index']"
        );
        let long = made(&"x".repeat(63), &birth);
        let name = long["metadata"]["generateName"].as_str().unwrap();
        assert_eq!((name.len(), name.ends_with("x-7-")), (58, true));
    }
}
