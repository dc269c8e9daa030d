//! The Secrets, ConfigMaps and claims that a pod template uses. No I/O.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::developer::deploy::cluster::json::items;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reference<'a> {
    pub(crate) kind: &'static str,
    pub(crate) name: &'a str,
    /// `None` for the whole object.
    pub(crate) key: Option<&'a str>,
    /// Whether pods start without it.
    pub(crate) is_optional: bool,
}

pub(crate) fn references<'a>(template: &'a Value) -> BTreeSet<Reference<'a>> {
    let (spec, mut found) = (&template["spec"], BTreeSet::new());
    let mut add = |kind: &'static str, source: &'a Value| {
        let mut names = ["name", "secretName", "claimName"].iter();
        let Some(name) = names.find_map(|field| source[field].as_str()) else {
            return;
        };
        let keys = match items(&source["items"]) {
            [] => std::slice::from_ref(source),
            items => items,
        };
        found.extend(keys.iter().map(|item| Reference {
            kind,
            name,
            key: item["key"].as_str(),
            is_optional: source["optional"] == true,
        }));
    };
    let containers = ["containers", "initContainers"].map(|field| items(&spec[field]));
    for container in containers.into_iter().flatten() {
        for variable in items(&container["env"]) {
            add("Secret", &variable["valueFrom"]["secretKeyRef"]);
            add("ConfigMap", &variable["valueFrom"]["configMapKeyRef"]);
        }
        for source in items(&container["envFrom"]) {
            add("Secret", &source["secretRef"]);
            add("ConfigMap", &source["configMapRef"]);
        }
    }
    for volume in items(&spec["volumes"]) {
        add("PersistentVolumeClaim", &volume["persistentVolumeClaim"]);
        for source in items(&volume["projected"]["sources"])
            .iter()
            .chain([volume])
        {
            add("Secret", &source["secret"]);
            add("ConfigMap", &source["configMap"]);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn references_are_found_in_variables_and_volumes() {
        let template = json!({"spec": {
            "initContainers": [{"envFrom": [{"secretRef": {"name": "all", "optional": true}}]}],
            "containers": [{"env": [
                {"name": "A", "value": "plain"},
                {"name": "B", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}},
            ]}],
            "volumes": [
                {"name": "a", "persistentVolumeClaim": {"claimName": "files"}},
                {"name": "b", "secret": {"secretName": "tls", "items": [{"key": "crt"}]}},
                {"name": "c", "projected": {"sources": [{"configMap": {"name": "settings"}}]}},
            ],
        }});
        let found = references(&template).into_iter();
        assert_eq!(
            Vec::from_iter(found.map(|one| (one.kind, one.name, one.key, one.is_optional))),
            [
                ("ConfigMap", "settings", None, false),
                ("PersistentVolumeClaim", "files", None, false),
                ("Secret", "all", None, true),
                ("Secret", "db", Some("password"), false),
                ("Secret", "tls", Some("crt"), false),
            ]
        );
    }
}
