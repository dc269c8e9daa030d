//! A container's environment variables: literals, ConfigMaps, Secrets, files ([`env_file`]), the pod's own fields
//! ([`downward`]) and the Services of its namespace ([`service_links`]). [`hosts`] provides its host names.

pub(crate) mod downward;
pub(crate) mod env_file;
pub(crate) mod hosts;
pub(crate) mod resolver;
pub(crate) mod service_links;

use crate::configs::{ConfigKey, ConfigKind, Found};
use crate::env::downward::{Fields, resource};
use crate::env::env_file::EnvFiles;
use euston_sandbox::SharedEnv;
use k8s_openapi::api::core::v1 as core;
use std::collections::{BTreeMap, HashMap, HashSet};

/// The ConfigMaps and Secrets that were fetched for a container, including those found missing.
pub(crate) type Sources = HashMap<ConfigKey, Found>;

/// The ConfigMaps and Secrets that a container's environment refers to.
pub(crate) fn needs(namespace: &str, container: &core::Container) -> Vec<ConfigKey> {
    let mut keys = Vec::new();
    let mut add = |kind, name: &str| {
        let key = ConfigKey::new(kind, namespace, name);
        if !keys.contains(&key) {
            keys.push(key);
        }
    };
    for from in container.env_from.iter().flatten() {
        if let Some(map) = &from.config_map_ref {
            add(ConfigKind::ConfigMap, &map.name);
        }
        if let Some(secret) = &from.secret_ref {
            add(ConfigKind::Secret, &secret.name);
        }
    }
    for source in container
        .env
        .iter()
        .flatten()
        .filter_map(|var| var.value_from.as_ref())
    {
        if let Some(map) = &source.config_map_key_ref {
            add(ConfigKind::ConfigMap, &map.name);
        }
        if let Some(secret) = &source.secret_key_ref {
            add(ConfigKind::Secret, &secret.name);
        }
    }
    keys
}

/// Builds the environment. Later sources win: Services, the host name, `envFrom`, then `env`.
///
/// # Errors
/// A message that names the missing object or key. It never includes a Secret's value.
pub(crate) fn resolve(
    fields: &Fields<'_>,
    container: &core::Container,
    links: SharedEnv,
    sources: &Sources,
    files: &EnvFiles,
) -> Result<Env, String> {
    let mut env = Env {
        links,
        ..Env::default()
    };
    env.set("HOSTNAME", fields.hostname()?);
    env.not_settings.insert("HOSTNAME".to_owned());
    let namespace = fields.namespace();
    for from in container.env_from.iter().flatten() {
        let (kind, name, optional) = match (&from.config_map_ref, &from.secret_ref) {
            (Some(map), _) => (ConfigKind::ConfigMap, &map.name, map.optional),
            (_, Some(secret)) => (ConfigKind::Secret, &secret.name, secret.optional),
            _ => continue,
        };
        let key = ConfigKey::new(kind, namespace, name);
        let Some(Some(data)) = sources.get(&key) else {
            if optional == Some(true) {
                continue;
            }
            return Err(format!("{key} not found"));
        };
        let prefix = from.prefix.as_deref().unwrap_or_default();
        for (key, value) in data.iter() {
            // A binary value cannot be a variable; the kubelet leaves it out as well.
            if let Ok(value) = std::str::from_utf8(value) {
                let name = format!("{prefix}{key}");
                env.set(&name, value.to_owned());
                if kind == ConfigKind::ConfigMap {
                    env.not_settings.insert(name);
                }
            }
        }
    }
    for var in container.env.iter().flatten() {
        let value = match (&var.value, &var.value_from) {
            (_, Some(source)) => match from_source(fields, container, source, sources, files)? {
                Some(value) => value,
                None => continue,
            },
            (Some(text), None) => expand(text, |name| env.get(name)),
            (None, None) => String::new(),
        };
        env.set(&var.name, value);
    }
    env.own.shrink_to_fit();
    Ok(env)
}

fn from_source(
    fields: &Fields<'_>,
    container: &core::Container,
    source: &core::EnvVarSource,
    sources: &Sources,
    files: &EnvFiles,
) -> Result<Option<String>, String> {
    if let Some(field) = &source.field_ref {
        return fields.field(&field.field_path).map(Some);
    }
    if let Some(wanted) = &source.resource_field_ref {
        return resource(fields, container, wanted).map(Some);
    }
    if let Some(wanted) = &source.file_key_ref {
        return match files.get(wanted) {
            Some(value) => Ok(Some(value.to_owned())),
            None if wanted.optional == Some(true) => Ok(None),
            None => Err(format!(
                "the file {:?} of the volume {:?} has no variable {:?}",
                wanted.path, wanted.volume_name, wanted.key
            )),
        };
    }
    let (kind, name, key, optional) = if let Some(map) = &source.config_map_key_ref {
        (ConfigKind::ConfigMap, &map.name, &map.key, map.optional)
    } else if let Some(secret) = &source.secret_key_ref {
        (
            ConfigKind::Secret,
            &secret.name,
            &secret.key,
            secret.optional,
        )
    } else {
        return Err("env.valueFrom names an unsupported source".into());
    };
    let object = ConfigKey::new(kind, fields.namespace(), name);
    let optional = optional == Some(true);
    let Some(Some(data)) = sources.get(&object) else {
        return if optional {
            Ok(None)
        } else {
            Err(format!("{object} not found"))
        };
    };
    match data.get(key).map(|value| std::str::from_utf8(value)) {
        Some(Ok(value)) => Ok(Some(value.to_owned())),
        Some(Err(_)) => Err(format!("the key {key:?} of {object} is not UTF-8 text")),
        None if optional => Ok(None),
        None => Err(format!("couldn't find key {key} in {object}")),
    }
}

/// A container's variables.
#[derive(Debug, Default)]
pub(crate) struct Env {
    /// Its own, in the order in which they were first set. They win over those of Services.
    pub(crate) own: Vec<(String, String)>,
    pub(crate) links: SharedEnv,
    /// The pod's host name, and the variables from a whole ConfigMap, whose current keys `wasi:config` reads itself.
    pub(crate) not_settings: HashSet<String>,
}

impl Env {
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let own = self.own.iter().find(|(known, _)| known == name);
        let linked = || {
            let mut all = self.links.values().flat_map(|group| group.iter());
            all.find(|(known, _)| known == name)
        };
        own.or_else(linked).map(|(_, value)| value.as_str())
    }

    /// Expands `$(NAME)` in a container's `command` or `args`.
    pub(crate) fn expand_all(&self, words: &Option<Vec<String>>) -> Vec<String> {
        let words = words.iter().flatten();
        words
            .map(|word| expand(word, |name| self.get(name)))
            .collect()
    }

    /// Adds the image's variables that are not set. Of duplicates, the last one counts.
    pub(crate) fn add_defaults(&mut self, image: &euston_images::RunConfig) {
        for (name, value) in image.variables().rev() {
            if self.get(name).is_none() {
                self.own.push((name.to_owned(), value.to_owned()));
            }
        }
    }

    /// Sets `PWD` unless it is set. WASI 0.1 guests have no other way to learn their working
    /// directory.
    pub(crate) fn begin_in(&mut self, work_dir: &str) {
        if self.get("PWD").is_none() {
            self.set("PWD", work_dir.to_owned());
        }
    }

    /// The variables that `wasi:config` serves.
    pub(crate) fn settings(&self) -> BTreeMap<String, String> {
        let own = self.own.iter();
        own.filter(|(name, _)| !self.not_settings.contains(name))
            .cloned()
            .collect()
    }

    fn set(&mut self, name: &str, value: String) {
        self.not_settings.remove(name);
        match self.own.iter_mut().find(|(known, _)| known == name) {
            Some((_, old)) => *old = value,
            None => self.own.push((name.to_owned(), value)),
        }
    }
}

/// Replaces `$(NAME)` by the variable's value. `$$` stands for `$`, and what is not a known variable
/// stays as it is.
pub(crate) fn expand<'a>(text: &str, value_of: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push('$');
            rest = after;
        } else if let Some((name, after)) = rest
            .strip_prefix('(')
            .and_then(|inner| inner.split_once(')'))
        {
            match value_of(name) {
                Some(value) => out.push_str(value),
                None => {
                    out.push_str("$(");
                    out.push_str(name);
                    out.push(')');
                }
            }
            rest = after;
        } else {
            out.push('$');
        }
    }
    out.push_str(rest);
    out
}

/// The arguments a command sees: `command` and `args` expanded, the image's name first where there
/// is no command.
pub(crate) fn arguments(container: &core::Container, env: &Env) -> Vec<String> {
    let mut all = env.expand_all(&container.command);
    if all.is_empty() {
        all.push(container.image.clone().unwrap_or_default());
    }
    all.extend(env.expand_all(&container.args));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configs::ConfigData;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn references_are_expanded() {
        for (text, expect) in [
            ("plain", "plain"),
            ("$(A)", "1"),
            ("x$(A)y$(B)z", "x1y2z"),
            ("$(NONE)", "$(NONE)"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$A", "$A"),
            ("$(A", "$(A"),
            ("cost: 5$", "cost: 5$"),
            ("", ""),
        ] {
            let value = |name: &str| match name {
                "A" => Some("1"),
                "B" => Some("2"),
                _ => None,
            };
            assert_eq!(expand(text, value), expect, "{text:?}");
        }
    }

    fn pod() -> core::Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "p", "namespace": "shop", "uid": "u1", "labels": {"app": "web"}},
            "spec": {"nodeName": "n1", "containers": []}
        }))
        .unwrap()
    }

    fn resolved(container: serde_json::Value) -> Result<Vec<(String, String)>, String> {
        environment(container).map(|env| env.own)
    }

    #[test]
    fn settings_leave_out_the_host_name_and_whole_config_maps() {
        let env = environment(json!({
            "name": "c",
            "envFrom": [{"configMapRef": {"name": "cm"}, "prefix": "P_"}, {"secretRef": {"name": "s"}}],
            "env": [{"name": "P_L", "value": "own"}],
        }));
        let expected =
            [("P_L", "own"), ("TOKEN", "hush")].map(|(k, v)| (k.to_owned(), v.to_owned()));
        assert_eq!(env.unwrap().settings(), expected.into());
    }

    fn environment(container: serde_json::Value) -> Result<Env, String> {
        let pod = pod();
        let fields = Fields::new(
            &pod,
            "10.128.0.9".parse().ok(),
            "127.0.0.1",
            (2000, 1 << 30),
        );
        let container: core::Container = serde_json::from_value(container).unwrap();
        let data = |pairs: &[(&str, &str)]| -> Found {
            Some(Arc::new(ConfigData::of(pairs.iter().map(|(k, v)| {
                ((*k).to_owned(), bytes::Bytes::copy_from_slice(v.as_bytes()))
            }))))
        };
        let sources: Sources = [
            (
                ConfigKey::new(ConfigKind::ConfigMap, "shop", "cm"),
                data(&[("K", "v"), ("L", "w")]),
            ),
            (
                ConfigKey::new(ConfigKind::Secret, "shop", "s"),
                data(&[("TOKEN", "hush")]),
            ),
            (ConfigKey::new(ConfigKind::ConfigMap, "shop", "gone"), None),
        ]
        .into_iter()
        .collect();
        let links = [("K", "linked"), ("P_L", "linked")];
        let links = links.map(|(k, v)| (k.to_owned(), v.to_owned()));
        let links = SharedEnv::unit("linked".into(), links.into());
        let env = resolve(&fields, &container, links, &sources, &EnvFiles::default())?;
        assert_eq!(env.get("K"), Some("linked"));
        let mine = env.own.iter().find(|(name, _)| name == "P_L");
        assert_eq!(env.get("P_L"), Some(mine.map_or("linked", |(_, v)| v)));
        Ok(env)
    }

    #[test]
    fn variables_come_from_everywhere_and_later_ones_win() {
        let env = |list: serde_json::Value| json!({"name": "c", "env": list});
        for (container, expect) in [
            (
                env(json!([{"name": "A", "value": "1"}, {"name": "B", "value": "$(A)2"}])),
                Ok("A=1 B=12"),
            ),
            (env(json!([{"name": "E"}])), Ok("E=")),
            (
                env(
                    json!([{"name": "N", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]),
                ),
                Ok("N=p"),
            ),
            (
                env(
                    json!([{"name": "V", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "K"}}}]),
                ),
                Ok("V=v"),
            ),
            (
                env(
                    json!([{"name": "V", "valueFrom": {"secretKeyRef": {"name": "s", "key": "TOKEN"}}}]),
                ),
                Ok("V=hush"),
            ),
            (
                env(
                    json!([{"name": "V", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "X"}}}]),
                ),
                Err("couldn't find key X in configmap \"shop/cm\""),
            ),
            (
                env(
                    json!([{"name": "V", "valueFrom": {"configMapKeyRef": {"name": "cm", "key": "X", "optional": true}}}]),
                ),
                Ok(""),
            ),
            (
                env(
                    json!([{"name": "V", "valueFrom": {"configMapKeyRef": {"name": "gone", "key": "X"}}}]),
                ),
                Err("configmap \"shop/gone\" not found"),
            ),
            (
                json!({"name": "c", "envFrom": [{"configMapRef": {"name": "cm"}, "prefix": "P_"}],
                    "env": [{"name": "P_L", "value": "mine"}]}),
                Ok("P_K=v P_L=mine"),
            ),
            (
                json!({"name": "c", "envFrom": [{"secretRef": {"name": "none", "optional": true}}]}),
                Ok(""),
            ),
            (
                json!({"name": "c", "envFrom": [{"secretRef": {"name": "none"}}]}),
                Err("secret \"shop/none\" not found"),
            ),
            (
                env(
                    json!([{"name": "F", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "f", "key": "K"}}}]),
                ),
                Err("the file \"f\" of the volume \"v\" has no variable \"K\""),
            ),
            (
                env(
                    json!([{"name": "F", "valueFrom": {"fileKeyRef": {"volumeName": "v", "path": "f", "key": "K", "optional": true}}}]),
                ),
                Ok(""),
            ),
        ] {
            let got = resolved(container.clone()).map(|env| {
                assert_eq!(env[0], ("HOSTNAME".to_owned(), "p".to_owned()));
                let list: Vec<_> = env[1..].iter().map(|(k, v)| format!("{k}={v}")).collect();
                list.join(" ")
            });
            assert_eq!(
                got.as_deref().map_err(String::as_str),
                expect,
                "{container}"
            );
        }
    }

    #[test]
    fn arguments_begin_with_a_program_name() {
        let env = Env {
            own: vec![("WHO".to_owned(), "you".to_owned())],
            ..Env::default()
        };
        for (container, expect) in [
            (json!({"name": "c", "image": "app:v1"}), vec!["app:v1"]),
            (
                json!({"name": "c", "image": "app:v1", "args": ["-v", "$(WHO)"]}),
                vec!["app:v1", "-v", "you"],
            ),
            (
                json!({"name": "c", "image": "app:v1", "command": ["run"], "args": ["x"]}),
                vec!["run", "x"],
            ),
        ] {
            let container: core::Container = serde_json::from_value(container).unwrap();
            assert_eq!(arguments(&container, &env), expect);
        }
    }
}
