//! Applies `config-defaults` to the template of a Service or Configuration.

use serde_json::{Map, Value};

use crate::settings::{Defaults, Settings};
use crate::template::numbered;

/// Fills in the defaults of `object`. An update that leaves the template or a Revision's spec as it is keeps the stored
/// form, so a change of the settings creates no revision.
pub fn apply(object: &mut Value, old: Option<&Value>, settings: &Settings) {
    if object["kind"] == "Revision" {
        keep_equivalent(object, old, "/spec");
        return;
    }
    if keep_equivalent(object, old, "/spec/template") {
        return;
    }
    let [name, namespace] = ["name", "namespace"].map(|field| {
        let value = object["metadata"][field].as_str();
        value.unwrap_or_default().to_owned()
    });
    if let Some(Value::Object(spec)) = object.pointer_mut("/spec/template/spec") {
        fill(spec, &settings.defaults, &name, &namespace);
    }
    keep_equivalent(object, old, "/spec/template");
}

/// Replaces the value at `pointer` with the old one, if they differ only in their encoding.
fn keep_equivalent(object: &mut Value, old: Option<&Value>, pointer: &str) -> bool {
    let old = old.and_then(|old| old.pointer(pointer));
    match (object.pointer_mut(pointer), old) {
        (Some(new), Some(old)) if normalized(new) == normalized(old) => {
            new.clone_from(old);
            true
        }
        _ => false,
    }
}

/// Removes the zero values that Go clients, such as `kn`, add when they encode an object again.
fn normalized(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(normalized).collect(),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| match name.as_str() {
                "labels" | "annotations" => (name.clone(), value.clone()),
                _ => (name.clone(), normalized(value)),
            });
            let is_set = |(name, value): &(String, Value)| match name.as_str() {
                _ if value.is_null() => false,
                "metadata" | "resources" => !value.as_object().is_some_and(Map::is_empty),
                "name" => value != "",
                "port" | "containerPort" => value != 0,
                _ => true,
            };
            Value::Object(fields.filter(is_set).collect())
        }
        other => other.clone(),
    }
}

fn fill(spec: &mut Map<String, Value>, defaults: &Defaults, name: &str, namespace: &str) {
    if spec.get("timeoutSeconds").is_some_and(|value| value == 0) {
        spec.remove("timeoutSeconds");
    }
    for (field, value) in [
        ("timeoutSeconds", Value::from(defaults.timeout)),
        ("containerConcurrency", defaults.concurrency.into()),
        (
            "responseStartTimeoutSeconds",
            defaults.response_start_timeout.into(),
        ),
        ("idleTimeoutSeconds", defaults.idle_timeout.into()),
        ("enableServiceLinks", defaults.service_links.into()),
    ] {
        if !value.is_null() && spec.get(field).is_none_or(Value::is_null) {
            spec.insert(field.to_owned(), value);
        }
    }
    for (field, template) in [
        ("containers", &defaults.container_name),
        ("initContainers", &defaults.init_container_name),
    ] {
        let containers = spec.get_mut(field).and_then(Value::as_array_mut);
        let containers = containers.into_iter().flatten();
        for (index, container) in containers.filter_map(Value::as_object_mut).enumerate() {
            let is_unnamed = container.get("name").is_none_or(|n| n.is_null() || n == "");
            if let Some(template) = template.as_ref().filter(|_| is_unnamed) {
                let base = container_name(template, name, namespace);
                container.insert("name".to_owned(), numbered(&base, index).into());
            }
            for ((field, resource), amount) in &defaults.resources {
                let resources = object_in(container, "resources");
                if let Some(amounts) = resources.and_then(|all| object_in(all, field)) {
                    amounts
                        .entry(*resource)
                        .or_insert_with(|| amount.as_str().into());
                }
            }
        }
    }
}

/// The object in a field, which is created if absent. `None` for another type, which validation reports.
fn object_in<'a>(
    parent: &'a mut Map<String, Value>,
    field: &str,
) -> Option<&'a mut Map<String, Value>> {
    let value = parent.entry(field).or_insert(Value::Null);
    if value.is_null() {
        *value = Map::new().into();
    }
    value.as_object_mut()
}

/// Expands `container-name-template`.
pub(crate) fn container_name(template: &str, name: &str, namespace: &str) -> String {
    let template = template.replace("{{ ", "{{").replace(" }}", "}}");
    template
        .replace("{{.Name}}", name)
        .replace("{{.Namespace}}", namespace)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn settings() -> Settings {
        let data = json!({"revision-timeout-seconds": "20", "container-concurrency": "4", "container-name-template": "{{.Name}}",
            "revision-cpu-request": "50m", "revision-memory-limit": "64Mi", "enable-service-links": "default"});
        let mut settings = Settings::default();
        settings.read(
            "config-defaults",
            Some(&serde_json::from_value(data).unwrap()),
        );
        settings
    }

    fn service(spec: Value) -> Value {
        json!({"kind": "Service", "metadata": {"name": "shop"}, "spec": {"template": {"spec": spec}}})
    }

    #[test]
    fn only_absent_fields_get_the_configured_defaults() {
        let container = json!({"image": "a", "resources": {"requests": {"cpu": "1"}}});
        let mut object = service(
            json!({"containerConcurrency": 0, "timeoutSeconds": 0, "containers": [container]}),
        );
        apply(&mut object, None, &settings());
        let resources = json!({"requests": {"cpu": "1"}, "limits": {"memory": "64Mi"}});
        let expect = json!({"containerConcurrency": 0, "timeoutSeconds": 20, "enableServiceLinks": true,
            "containers": [{"name": "shop", "image": "a", "resources": resources}]});
        assert_eq!(object, service(expect));
    }

    #[test]
    fn an_unchanged_template_keeps_its_stored_form() {
        let old = service(json!({"timeoutSeconds": 300, "containers": [{"image": "a"}]}));
        let mut new = service(
            json!({"timeoutSeconds": 300, "containers": [{"image": "a", "name": "", "resources": {}}]}),
        );
        new["spec"]["template"]["metadata"] = json!({"creationTimestamp": null});
        apply(&mut new, Some(&old), &settings());
        assert_eq!(new, old);
    }
}
