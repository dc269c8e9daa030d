//! Defaults, validation and warnings for Knative's objects and ConfigMaps. Knative does this in a webhook.

use std::sync::Arc;

use euston_api::field::{FieldError, Path};
use euston_images::Reference;
use euston_knative::settings::{self, NAMESPACE, Settings};
use euston_knative::template::{REQUEST_FIELDS, Template};
use euston_knative::{GROUP, Report, defaults, eventing, validation};
use euston_model::error::{ApiError, Result};
use euston_model::kind::{Kind, Part};
use euston_model::object::{AnyObject, BoxObject};
use k8s_openapi::api::core::v1::{ConfigMap, PodTemplate, PodTemplateSpec};
use serde::Deserialize;
use serde_json::{Value, json};

use super::plugin::{Lookup, Request};
use crate::resources::metadata::refuse;
use crate::storage::ResourceCache;

/// Knative's part of the admission chain.
pub struct Knative {
    /// Not an admission input: as with Knative's webhook, a request may still see the previous settings.
    config: Lookup<ConfigMap>,
    pod_templates: Arc<Kind>,
}

impl Knative {
    /// Takes the caches of ConfigMaps and PodTemplates. The rules of the latter apply to the template of a revision.
    pub fn new(config_maps: Arc<ResourceCache>, pod_templates: &ResourceCache) -> Self {
        Self {
            config: Lookup::new(config_maps),
            pod_templates: pod_templates.kind().clone(),
        }
    }

    fn settings(&self) -> Settings {
        Settings::load(|name| self.config.get_in(NAMESPACE, name))
    }

    /// Fills in the defaults, and returns the warnings.
    pub(super) fn mutate(
        &self,
        request: &Request<'_>,
        object: &mut BoxObject,
    ) -> Result<Vec<String>> {
        if applies_to(request) {
            let mut new = to_value(object.as_ref())?;
            let old = request.old.map(to_value).transpose()?;
            defaults::apply(&mut new, old.as_ref(), &self.settings());
            let json = serde_json::to_vec(&new).map_err(ApiError::internal)?;
            let decoded = request.resource.kind.rules.decode(&json);
            let (mut defaulted, _) = decoded.map_err(ApiError::internal)?;
            defaulted.meta_mut().clone_from(object.meta());
            *object = defaulted;
        } else if let Some(kind) = eventing_kind(request) {
            let (new, old) = (
                to_value(object.as_ref())?,
                request.old.map(|old| old.meta()),
            );
            eventing::apply_defaults(kind, object.meta_mut(), &new["spec"], old);
        }
        Ok(self.report(request, object.as_ref())?.warnings)
    }

    /// Rejects an invalid object with 422, and a Revision that a user creates with 403.
    pub(super) fn validate(&self, request: &Request<'_>, object: &dyn AnyObject) -> Result<()> {
        if applies_to(request)
            && request.creates()
            && request.resource.kind.names.kind == "Revision"
        {
            let why = "a Revision is created only from the template of a Service or Configuration";
            return Err(request.forbidden(object, why));
        }
        let name = object.meta().name.as_deref().unwrap_or_default();
        refuse(
            request.resource,
            name,
            &self.report(request, object)?.errors,
        )
    }

    fn report(&self, request: &Request<'_>, object: &dyn AnyObject) -> Result<Report> {
        if let Some(map) = object.as_any().downcast_ref::<ConfigMap>() {
            let mut report = settings::validate(map);
            if let Some(old) = request.old.and_then(|old| old.as_any().downcast_ref()) {
                report.ratchet(&settings::validate(old).errors);
            }
            return Ok(report);
        }
        if let Some(kind) = eventing_kind(request) {
            let new = to_value(object)?;
            let (_, mut report) = eventing::Spec::read(kind, &new);
            if let Some(old) = request.old.map(to_value).transpose()? {
                report.ratchet(&eventing::Spec::read(kind, &old).1.errors);
                (report.errors).extend(eventing::validate_update(kind, &new, &old));
            }
            return Ok(report);
        }
        if !applies_to(request) {
            return Ok(Report::default());
        }
        let (new, settings) = (to_value(object)?, self.settings());
        let mut report = self.check(&new, &settings);
        if let Some(old) = request.old.map(to_value).transpose()? {
            if !report.errors.is_empty() {
                report.ratchet(&self.check(&old, &settings).errors);
            }
            report
                .errors
                .extend(validation::validate_update(&new, &old));
        }
        Ok(report)
    }

    fn check(&self, object: &Value, settings: &Settings) -> Report {
        let template = &object["spec"]["template"];
        let mut report = Report::default();
        if template.is_object() {
            match self.unknown_fields(template) {
                Ok(unknown) => {
                    for path in unknown {
                        report.errors.forbidden(path, "unknown field");
                    }
                }
                Err(why) => {
                    let (path, why) = why.split_once(": ").unwrap_or(("template", &why));
                    report.errors.broken(Path::new("spec").child(path), why);
                    return report;
                }
            }
        }
        report.extend(validation::validate(object, settings));
        if let Ok(template) = Template::deserialize(template) {
            report.extend(self.check_pod(&template));
        }
        report
    }

    /// Decodes a template as that of a pod. The schema keeps the fields of pods without listing them.
    fn unknown_fields(&self, template: &Value) -> std::result::Result<Vec<Path>, String> {
        let mut template = template.clone();
        if let Some(Value::Object(spec)) = template.get_mut("spec") {
            spec.retain(|field, _| !REQUEST_FIELDS.contains(&field.as_str()));
        }
        let json = json!({"apiVersion": "v1", "kind": "PodTemplate", "template": template});
        let (_, findings) = self
            .pod_templates
            .rules
            .decode(json.to_string().as_bytes())?;
        let paths = findings
            .iter()
            .filter_map(|text| text.strip_prefix("unknown field "));
        Ok(paths
            .map(|path| Path::new("spec").child(path.trim_matches('"')))
            .collect())
    }

    /// Applies Kubernetes' rules to the pod that the template becomes.
    fn check_pod(&self, template: &Template) -> Report {
        let mut report = Report::default();
        let spec = template.spec.pod_spec(&template.metadata);
        let init = spec.init_containers.as_deref().unwrap_or_default();
        for (field, containers) in [
            ("containers", &spec.containers[..]),
            ("initContainers", init),
        ] {
            for (index, container) in containers.iter().enumerate() {
                let path = Path::new("spec.template.spec").child(field).index(index);
                if let Some(image) = &container.image
                    && let Err(error) = image.parse::<Reference>()
                {
                    report.errors.broken(path.child("image"), error.to_string());
                }
                if container.image_pull_policy.as_deref() == Some("Never") {
                    let warning = "with Never, the revision is not pinned to a digest";
                    report
                        .warnings
                        .push(format!("{path}.imagePullPolicy: {warning}"));
                }
            }
        }
        let mut pod = PodTemplate {
            template: Some(PodTemplateSpec {
                metadata: None,
                spec: Some(spec),
            }),
            ..PodTemplate::default()
        };
        let rules = &self.pod_templates.rules;
        rules.default(&mut pod);
        for error in rules.validate(&pod).iter() {
            report.errors.add(FieldError {
                path: Path::new(&format!("spec.{}", error.path)),
                ..error.clone()
            });
        }
        let warnings = rules.warnings(&pod).into_iter();
        report
            .warnings
            .extend(warnings.map(|text| format!("spec.{text}")));
        report
    }
}

fn applies_to(request: &Request<'_>) -> bool {
    request.resource.kind.names.group == GROUP && is_users_write(request)
}

fn eventing_kind(request: &Request<'_>) -> Option<eventing::Kind> {
    let names = &request.resource.kind.names;
    eventing::Kind::find(&names.group, &names.kind).filter(|_| is_users_write(request))
}

fn is_users_write(request: &Request<'_>) -> bool {
    request.part == Part::Main && request.resource.by.is_some() && !request.is_from_controller()
}

fn to_value(object: &dyn AnyObject) -> Result<Value> {
    let json = object
        .to_json()
        .and_then(|json| serde_json::from_slice(&json));
    json.map_err(ApiError::internal)
}
