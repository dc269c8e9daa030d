//! `wasi:config` and `wasmcloud:secrets`: the current values of ConfigMaps, and then the container's other variables.
//!
//! The default is the ConfigMaps in the container's `envFrom`; its environment has their values from the start, and
//! `wasi:config` the current ones. [`ANNOTATION`] selects others among those that the pod's spec refers to. A node may
//! read only those, and the spec, unlike an annotation, cannot change while the pod runs.

use crate::configs::{ConfigData, ConfigKey, ConfigKind, Configs, Found, Watched};
use crate::{env, volumes};
use async_trait::async_trait;
use euston_sandbox::Settings;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A comma-separated list of ConfigMaps. If two have the same key, the later one wins.
pub(crate) const ANNOTATION: &str = "euston.dev/config";

/// One of the ConfigMaps.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Source {
    name: String,
    /// The prefix of its keys, as in `envFrom`.
    prefix: String,
    /// The ConfigMap may be missing.
    optional: bool,
}

/// The ConfigMaps of a container.
///
/// # Errors
/// A message for the pod's status, if the annotation names one that the pod does not refer to.
pub(crate) fn sources(pod: &Pod, container: &Container) -> Result<Vec<Source>, String> {
    let annotations = pod.metadata.annotations.as_ref();
    let Some(names) = annotations.and_then(|all| all.get(ANNOTATION)) else {
        let maps = container.env_from.iter().flatten().filter_map(|from| {
            let map = from.config_map_ref.as_ref()?;
            Some(Source {
                name: map.name.clone(),
                prefix: from.prefix.clone().unwrap_or_default(),
                optional: map.optional == Some(true),
            })
        });
        return Ok(maps.collect());
    };
    let mut referred: Vec<ConfigKey> = Vec::new();
    if let Some(spec) = &pod.spec {
        referred.extend(volumes::needs("", spec.volumes.iter().flatten()));
        let containers = spec
            .containers
            .iter()
            .chain(spec.init_containers.iter().flatten());
        referred.extend(containers.flat_map(|container| env::needs("", container)));
    }
    let names = names
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty());
    names
        .map(|name| {
            if !referred.contains(&ConfigKey::new(ConfigKind::ConfigMap, "", name)) {
                return Err(format!(
                    "the annotation {ANNOTATION} names the ConfigMap {name:?}, which nothing in the pod's \
                     specification refers to; add a volume of it, or an envFrom"
                ));
            }
            Ok(Source {
                name: name.to_owned(),
                prefix: String::new(),
                optional: false,
            })
        })
        .collect()
}

/// The settings of a container while it runs.
#[derive(Default)]
pub(crate) struct PodSettings {
    maps: Vec<(Source, ConfigKey, Values)>,
    env: BTreeMap<String, String>,
}

enum Values {
    Live(Arc<Watched>),
    Fixed(Found),
}

impl PodSettings {
    /// Follows these ConfigMaps for as long as the result lives.
    pub(crate) fn new(
        configs: &Configs,
        namespace: &str,
        sources: Vec<Source>,
        env: BTreeMap<String, String>,
    ) -> Self {
        let follow = |source: Source| {
            let key = ConfigKey::new(ConfigKind::ConfigMap, namespace, &source.name);
            let values = Values::Live(configs.watch(&key));
            (source, key, values)
        };
        let maps = sources.into_iter().map(follow).collect();
        Self { maps, env }
    }

    /// Keeps the current values and ends the watches.
    pub(crate) async fn fixed(mut self) -> Result<Self, String> {
        for (_, _, values) in &mut self.maps {
            if let Values::Live(watched) = values {
                *values = Values::Fixed(watched.get().await?);
            }
        }
        Ok(self)
    }

    /// The data of each ConfigMap, highest precedence first.
    async fn each(&self) -> Result<Vec<(&Source, Arc<ConfigData>)>, String> {
        let mut each = Vec::with_capacity(self.maps.len());
        for (source, key, values) in self.maps.iter().rev() {
            let found = match values {
                Values::Live(watched) => watched.get().await?,
                Values::Fixed(found) => found.clone(),
            };
            match found {
                Some(data) => each.push((source, data)),
                None if source.optional => {}
                None => return Err(format!("{key} not found")),
            }
        }
        Ok(each)
    }
}

#[async_trait]
impl Settings for PodSettings {
    async fn get(&self, key: &str) -> Result<Option<String>, String> {
        let each = self.each().await?;
        let mut values = each.iter().filter_map(|(source, data)| {
            let value = data.get(key.strip_prefix(source.prefix.as_str())?)?;
            std::str::from_utf8(value).ok()
        });
        let value = values.next().map(str::to_owned);
        Ok(value.or_else(|| self.env.get(key).cloned()))
    }

    async fn all(&self) -> Result<Vec<(String, String)>, String> {
        let mut all = BTreeMap::new();
        for (source, data) in self.each().await? {
            for (key, value) in data.iter() {
                // Binary values are skipped, as in the environment.
                if let Ok(value) = std::str::from_utf8(value) {
                    let key = format!("{}{key}", source.prefix);
                    all.entry(key).or_insert_with(|| value.to_owned());
                }
            }
        }
        let mut env = self.env.clone();
        env.extend(all);
        Ok(env.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn check(annotation: Option<&str>, expect: Result<&[(&str, &str)], &str>) {
        let annotations: Value = annotation.map_or(json!({}), |text| json!({ ANNOTATION: text }));
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "annotations": annotations },
            "spec": {
                "containers": [{ "name": "c", "envFrom": [
                    { "configMapRef": { "name": "common" } },
                    { "secretRef": { "name": "secret" } },
                    { "configMapRef": { "name": "own" }, "prefix": "OWN_" },
                ] }],
                "volumes": [{ "name": "v", "configMap": { "name": "files" } }],
            },
        }))
        .expect("a pod");
        let container = &pod.spec.as_ref().expect("a spec").containers[0];
        let got = sources(&pod, container);
        match (&got, expect) {
            (Ok(got), Ok(expect)) => {
                let got: Vec<_> = got.iter().map(|s| (&*s.name, &*s.prefix)).collect();
                assert_eq!(got, expect, "{annotation:?}");
            }
            (Err(got), Err(expect)) => assert!(got.contains(expect), "{annotation:?}: {got}"),
            _ => panic!("{annotation:?}: {got:?}"),
        }
    }

    #[test]
    fn settings_are_those_of_env_from_or_of_the_annotation() {
        check(None, Ok(&[("common", ""), ("own", "OWN_")]));
        check(Some("files"), Ok(&[("files", "")]));
        check(Some("own, files,"), Ok(&[("own", ""), ("files", "")]));
        check(Some(""), Ok(&[]));
        check(Some("files,other"), Err("\"other\", which nothing"));
        check(Some("secret"), Err("\"secret\", which nothing"));
    }
}
