//! Which ConfigMaps and Secrets a workload's pods use, and whether they changed. Pure.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, PodTemplateSpec, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use euston_api::labels::RESTART_ON_CONFIG_CHANGE;

/// A ConfigMap or Secret that pods use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) enum Source {
    ConfigMap(String),
    Secret(String),
}

impl std::fmt::Display for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::ConfigMap(name) => write!(f, "configmap/{name}"),
            Self::Secret(name) => write!(f, "secret/{name}"),
        }
    }
}

impl From<Source> for String {
    fn from(source: Source) -> Self {
        source.to_string()
    }
}

impl TryFrom<String> for Source {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.split_once('/') {
            Some(("configmap", name)) => Ok(Self::ConfigMap(name.to_owned())),
            Some(("secret", name)) => Ok(Self::Secret(name.to_owned())),
            _ => Err(format!(
                "{text:?} is neither configmap/NAME nor secret/NAME"
            )),
        }
    }
}

/// Whether the workload has opted in to restarts.
pub(crate) fn is_asked_for(workload: &ObjectMeta) -> bool {
    let annotations = workload.annotations.as_ref();
    annotations
        .and_then(|a| a.get(RESTART_ON_CONFIG_CHANGE))
        .map(String::as_str)
        == Some("true")
}

/// What the template's containers and volumes refer to.
pub(crate) fn sources(template: &PodTemplateSpec) -> BTreeSet<Source> {
    let mut found = BTreeSet::new();
    let Some(spec) = &template.spec else {
        return found;
    };
    let mut add = |make: fn(String) -> Source, name: Option<&String>| {
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            found.insert(make(name.clone()));
        }
    };
    for container in spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
    {
        for from in container.env_from.iter().flatten() {
            add(
                Source::ConfigMap,
                from.config_map_ref.as_ref().map(|r| &r.name),
            );
            add(Source::Secret, from.secret_ref.as_ref().map(|r| &r.name));
        }
        let values = container.env.iter().flatten();
        for from in values.filter_map(|env| env.value_from.as_ref()) {
            add(
                Source::ConfigMap,
                from.config_map_key_ref.as_ref().map(|r| &r.name),
            );
            add(
                Source::Secret,
                from.secret_key_ref.as_ref().map(|r| &r.name),
            );
        }
    }
    for volume in spec.volumes.iter().flatten() {
        add(
            Source::ConfigMap,
            volume.config_map.as_ref().map(|v| &v.name),
        );
        add(
            Source::Secret,
            volume.secret.as_ref().and_then(|v| v.secret_name.as_ref()),
        );
        let projected = volume
            .projected
            .iter()
            .flat_map(|p| p.sources.iter().flatten());
        for source in projected {
            add(
                Source::ConfigMap,
                source.config_map.as_ref().map(|v| &v.name),
            );
            add(Source::Secret, source.secret.as_ref().map(|v| &v.name));
        }
    }
    found
}

/// What was last seen of each source: a fingerprint, empty where it did not exist.
pub(crate) type Fingerprints = BTreeMap<Source, String>;

/// The sources that changed since `before`. Added and removed references do not count, because a
/// template change triggers its own rollout.
pub(crate) fn changed<'a>(before: &Fingerprints, now: &'a Fingerprints) -> Vec<&'a Source> {
    now.iter()
        .filter(|(source, fingerprint)| before.get(*source).is_some_and(|old| old != *fingerprint))
        .map(|(source, _)| source)
        .collect()
}

/// Hashes an object's data, salted with its UID. Users who may not read the Secret can see
/// fingerprints, but without the UID they cannot test guesses of its contents.
fn fingerprint<'a>(
    meta: &ObjectMeta,
    entries: impl Iterator<Item = (&'a String, &'a [u8])>,
) -> String {
    let mut hash = Sha256::new();
    hash.update(meta.uid.as_deref().unwrap_or_default());
    for (name, value) in entries {
        for part in [name.as_bytes(), value] {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
    }
    hex::encode(&hash.finalize()[..8])
}

pub(crate) fn of_config_map(object: &ConfigMap) -> String {
    let texts = object.data.iter().flatten();
    let bytes = object.binary_data.iter().flatten();
    let entries = texts
        .map(|(name, text)| (name, text.as_bytes()))
        .chain(bytes.map(|(name, ByteString(bytes))| (name, &bytes[..])));
    fingerprint(&object.metadata, entries)
}

pub(crate) fn of_secret(object: &Secret) -> String {
    let entries = object.data.iter().flatten();
    fingerprint(
        &object.metadata,
        entries.map(|(name, ByteString(bytes))| (name, &bytes[..])),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn references_are_found_wherever_they_are() {
        let container = |field: &str, value: Value| json!({"containers": [{"name": "c", "image": "i", field: value}]});
        let volume = |source: Value| {
            let mut volume = source;
            volume["name"] = "v".into();
            json!({"containers": [], "volumes": [volume]})
        };
        for (spec, expect) in [
            (json!({"containers": []}), vec![]),
            (
                container(
                    "envFrom",
                    json!([{"configMapRef": {"name": "a"}}, {"secretRef": {"name": "b"}}]),
                ),
                vec!["configmap/a", "secret/b"],
            ),
            (
                container(
                    "env",
                    json!([{"name": "E", "valueFrom": {"configMapKeyRef": {"name": "a", "key": "k"}}}]),
                ),
                vec!["configmap/a"],
            ),
            (
                container(
                    "env",
                    json!([{"name": "E", "valueFrom": {"secretKeyRef": {"name": "b", "key": "k"}}}, {"name": "F", "value": "x"}]),
                ),
                vec!["secret/b"],
            ),
            (
                json!({"containers": [], "initContainers": [{"name": "c", "image": "i", "envFrom": [{"secretRef": {"name": "b"}}]}]}),
                vec!["secret/b"],
            ),
            (
                volume(json!({"configMap": {"name": "a"}})),
                vec!["configmap/a"],
            ),
            (
                volume(json!({"secret": {"secretName": "b"}})),
                vec!["secret/b"],
            ),
            (
                volume(
                    json!({"projected": {"sources": [{"configMap": {"name": "a"}}, {"secret": {"name": "b"}}, {"downwardAPI": {}}]}}),
                ),
                vec!["configmap/a", "secret/b"],
            ),
            (volume(json!({"emptyDir": {}})), vec![]),
        ] {
            let template = serde_json::from_value(json!({"spec": spec})).unwrap();
            let found: Vec<String> = sources(&template).iter().map(Source::to_string).collect();
            assert_eq!(found, expect, "{spec}");
        }
    }

    #[test]
    fn only_what_was_used_before_can_have_changed() {
        let seen = |text: Value| serde_json::from_value::<Fingerprints>(text).unwrap();
        let before = seen(
            json!({"configmap/a": "1", "configmap/b": "2", "secret/c": "", "secret/gone": "9"}),
        );
        let now = seen(
            json!({"configmap/a": "1", "configmap/b": "3", "secret/c": "4", "secret/new": "5"}),
        );
        let changed: Vec<String> = changed(&before, &now)
            .iter()
            .map(|s| s.to_string())
            .collect();
        assert_eq!(changed, ["configmap/b", "secret/c"]);
        assert!(serde_json::from_value::<Fingerprints>(json!({"pod/a": "1"})).is_err());
    }

    #[test]
    fn a_fingerprint_is_of_names_values_and_the_object() {
        let object = |uid: &str, data: Value, binary: Value| -> String {
            of_config_map(&serde_json::from_value(json!({"metadata": {"uid": uid, "labels": {"any": uid}}, "data": data, "binaryData": binary})).unwrap())
        };
        let all = [
            object("1", json!({}), json!({})),
            object("2", json!({}), json!({})),
            object("1", json!({"a": "b"}), json!({})),
            object("1", json!({"ab": ""}), json!({})),
            object("1", json!({"a": "b", "c": "d"}), json!({})),
            object("1", json!({"a": "bcd"}), json!({})),
        ];
        assert_eq!(
            all.iter().collect::<BTreeSet<_>>().len(),
            all.len(),
            "{all:?}"
        );
        assert_eq!(object("1", json!({"a": "b"}), json!({})), all[2]);
    }
}
