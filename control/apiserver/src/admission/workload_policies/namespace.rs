//! Validates the policies of a Namespace, and warns about existing pods when one is tightened.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use euston_api::field::{ErrorList, Path};
use euston_interfaces::policy::{
    ALLOWED_ANNOTATION, DEFAULT_ANNOTATIONS, DEFAULTS_NAMESPACE, MODE_ANNOTATION, Policy,
};
use euston_model::error::{ApiError, Result};
use euston_model::object::AnyObject;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{WARNINGS_MAX, WorkloadPolicies, capabilities, image_cache};
use crate::admission::AdmissionAttributes;
use crate::admission::pod_security::{Level, Modes, Standard};
use crate::resources::metadata::refuse;
use crate::storage::ResourceCache;

/// How many existing pods are checked, and for how long. Both are Kubernetes' limits.
const PODS_MAX: usize = 3000;
const SCAN_MAX: Duration = Duration::from_secs(1);

/// The invalid labels and annotations of the capability policy.
fn check_capabilities(metadata: &ObjectMeta, errors: &mut ErrorList) {
    let (annotations, path) = (metadata.annotations.as_ref(), Path::new("metadata"));
    let parsed = [
        Policy::parse(annotations),
        Policy::parse_default(annotations),
    ];
    for invalid in parsed.into_iter().filter_map(std::result::Result::err) {
        let value = annotations.and_then(|all| all.get(invalid.key));
        errors.invalid(
            path.child("annotations").key(invalid.key),
            value,
            invalid.rule,
        );
    }
    let has =
        |all: Option<&BTreeMap<String, String>>, key| all.is_some_and(|all| all.contains_key(key));
    let [default, default_mode] = DEFAULT_ANNOTATIONS;
    for key in [ALLOWED_ANNOTATION, MODE_ANNOTATION, default, default_mode] {
        if has(metadata.labels.as_ref(), key) {
            errors.forbidden(
                path.child("labels").key(key),
                "must be an annotation, not a label",
            );
        }
    }
    if has(annotations, default) && metadata.name.as_deref() != Some(DEFAULTS_NAMESPACE) {
        let rule = format!("has an effect only on the Namespace {DEFAULTS_NAMESPACE}");
        errors.forbidden(path.child("annotations").key(default), rule);
    }
}

impl WorkloadPolicies {
    /// The enforced standard and the capability policy of a Namespace, and its invalid labels and annotations.
    fn policies(&self, metadata: &ObjectMeta) -> (Standard, Policy, ErrorList) {
        let (modes, mut errors) = Modes::parse(metadata.labels.as_ref(), self.config.defaults);
        check_capabilities(metadata, &mut errors);
        (modes.enforce, self.capability_policy(metadata), errors)
    }

    pub(super) async fn validate_namespace(
        &self,
        ask: &AdmissionAttributes<'_>,
        new: &dyn AnyObject,
    ) -> Result<Vec<String>> {
        let name = new.meta().name.as_deref().unwrap_or_default();
        let (standard, policy, errors) = self.policies(new.meta());
        let Some((old_standard, old_policy, old_errors)) =
            ask.old.map(|old| self.policies(old.meta()))
        else {
            return refuse(ask.resource, name, &errors).map(|()| Vec::new());
        };
        // Invalid values that an older server stored must not block other updates, or the deletion.
        if errors
            .iter()
            .any(|e| !old_errors.iter().any(|old| old == e))
        {
            refuse(ask.resource, name, &errors)?;
        }
        let is_relaxed =
            standard.minor == old_standard.minor && standard.level <= old_standard.level;
        let mut standard = Some(standard).filter(|s| s.level > Level::Privileged && !is_relaxed);
        let mut warnings = Vec::new();
        if self.config.exemption(name, None, None).is_some() && standard.take().is_some() {
            warnings.push(format!(
                "namespace {name:?} is exempt from Pod Security, so its labels have no effect"
            ));
        }
        let checks_images = policy != old_policy && !policy.forbidden().is_empty();
        if standard.is_none() && !checks_images {
            return Ok(warnings);
        }
        let (pods, namespace) = (self.pods.clone(), name.to_owned());
        let scan = tokio::task::spawn_blocking(move || Scan::run(&pods, &namespace, standard));
        let scan = scan.await.map_err(ApiError::internal)?;
        if let Some(standard) = standard {
            warnings = scan.pod_security_warnings(name, standard);
        }
        if checks_images {
            warnings.extend(self.image_warnings(name, policy, &scan).await);
        }
        Ok(warnings)
    }

    async fn image_warnings(&self, namespace: &str, policy: Policy, scan: &Scan) -> Vec<String> {
        let deadline = image_cache::deadline();
        let images = || scan.images.iter().take(WARNINGS_MAX);
        let found = join_all(images().map(|(image, _)| self.images.get(image, deadline))).await;
        let mut warnings = Vec::new();
        if scan.checked < scan.total || scan.images.len() > WARNINGS_MAX {
            warnings.push(
                "the new capability policy was checked against only some of the existing pods"
                    .to_owned(),
            );
        }
        for ((image, pods), imported) in images().zip(found) {
            let text = match imported {
                Some(Ok(imported)) => capabilities::violation(namespace, policy, image, imported),
                Some(Err(why)) => Some(capabilities::unknown(image, &why)),
                None => Some(capabilities::unknown(
                    image,
                    "it is not in the cluster's registry",
                )),
            };
            warnings.extend(text.map(|text| pods.describe(&text)));
        }
        warnings
    }
}

/// Pods with the same finding.
#[derive(Default)]
struct Pods {
    first: String,
    count: usize,
}

impl Pods {
    /// Pods are added in the order of their names.
    fn add(&mut self, name: &str) {
        if self.count == 0 {
            name.clone_into(&mut self.first);
        }
        self.count += 1;
    }

    fn describe(&self, finding: &str) -> String {
        let first = &self.first;
        match self.count {
            0 | 1 => format!("{first}: {finding}"),
            2 => format!("{first} (and 1 other pod): {finding}"),
            count => format!("{first} (and {} other pods): {finding}", count - 1),
        }
    }
}

/// The existing pods of a namespace.
#[derive(Default)]
struct Scan {
    total: usize,
    checked: usize,
    /// By the reasons for which they violate the standard.
    violations: BTreeMap<String, Pods>,
    /// By the images of their running containers, with the digest.
    images: BTreeMap<String, Pods>,
}

impl Scan {
    /// Blocks for up to [`SCAN_MAX`].
    fn run(pods: &ResourceCache, namespace: &str, standard: Option<Standard>) -> Self {
        let (entries, began) = (pods.within(namespace), Instant::now());
        let mut scan = Self {
            total: entries.len(),
            ..Self::default()
        };
        let in_time = entries.iter().take_while(|_| began.elapsed() < SCAN_MAX);
        for entry in in_time.take(PODS_MAX) {
            // Not `Entry::typed`, which would keep every decoded pod.
            if let Ok(object) = pods.kind().rules.decode_stored(&entry.value)
                && let Some(pod) = object.as_any().downcast_ref::<Pod>()
            {
                scan.add(entry.name(), pod, standard);
            }
        }
        scan
    }

    fn add(&mut self, name: &str, pod: &Pod, standard: Option<Standard>) {
        self.checked += 1;
        if let Some((standard, spec)) = standard.zip(pod.spec.as_ref())
            && let Some(found) = standard.evaluate(&pod.metadata, spec)
        {
            let pods = self.violations.entry(found.reasons()).or_default();
            pods.add(name);
        }
        let statuses = pod.status.iter().flat_map(|status| {
            let lists = status.container_statuses.iter();
            let lists = lists.chain(&status.init_container_statuses);
            lists.chain(&status.ephemeral_container_statuses).flatten()
        });
        let running = statuses.filter(|c| c.state.as_ref().is_some_and(|s| s.running.is_some()));
        for image in running.map(|c| &c.image_id).collect::<BTreeSet<_>>() {
            self.images.entry(image.clone()).or_default().add(name);
        }
    }

    fn pod_security_warnings(&self, namespace: &str, standard: Standard) -> Vec<String> {
        let (checked, total) = (self.checked, self.total);
        let mut warnings = Vec::new();
        if checked < total {
            warnings.push(format!(
                "new PodSecurity enforce level only checked against the first {checked} of {total} existing pods"
            ));
        }
        if !self.violations.is_empty() {
            warnings.push(format!(
                "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{standard}\""
            ));
        }
        let each = self.violations.iter().map(|(why, pods)| pods.describe(why));
        let sorted: BTreeSet<_> = each.collect();
        warnings.extend(sorted.into_iter().take(WARNINGS_MAX));
        warnings
    }
}
