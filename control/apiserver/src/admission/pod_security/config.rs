//! Defaults and exemptions from an AdmissionConfiguration:
//! <https://kubernetes.io/docs/tasks/configure-pod-container/enforce-standards-admission-controller/>.

use std::collections::BTreeMap;

use euston_api::names;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::labels::{Modes, PREFIX};

const ADMISSION_VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];
const PLUGIN_VERSIONS: [&str; 3] = [
    "pod-security.admission.config.k8s.io/v1",
    "pod-security.admission.config.k8s.io/v1beta1",
    "pod-security.admission.config.k8s.io/v1alpha1",
];
const PLUGIN: &str = "PodSecurity";
const DEFAULT_KEYS: [&str; 6] = [
    "enforce",
    "enforce-version",
    "audit",
    "audit-version",
    "warn",
    "warn-version",
];

/// The cluster-wide settings of Pod Security. The default allows everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodSecurityConfig {
    /// For the labels that a Namespace does not have.
    pub(in crate::admission) defaults: Modes,
    usernames: Vec<String>,
    namespaces: Vec<String>,
    runtime_classes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Admission {
    api_version: String,
    kind: String,
    plugins: Option<Vec<Plugin>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Plugin {
    name: String,
    path: Option<String>,
    configuration: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Document {
    api_version: String,
    kind: String,
    defaults: Option<BTreeMap<String, Option<String>>>,
    exemptions: Option<Exemptions>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Exemptions {
    usernames: Option<Vec<String>>,
    namespaces: Option<Vec<String>>,
    runtime_classes: Option<Vec<String>>,
}

fn to_value(text: &[u8]) -> Result<Value, String> {
    serde_json::from_slice(&euston_types::yaml::to_json(text)?).map_err(|error| error.to_string())
}

fn decode<T: DeserializeOwned>(value: Value) -> Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

fn check_type(found: (&str, &str), versions: &[&str], kind: &str) -> Result<(), String> {
    match versions.contains(&found.0) && found.1 == kind {
        true => Ok(()),
        false => Err(format!(
            "expected apiVersion {} and kind {kind}",
            versions[0]
        )),
    }
}

impl PodSecurityConfig {
    /// Parses an AdmissionConfiguration. `read` returns the content of the file at a plugin's `path`.
    ///
    /// # Errors
    /// If it is invalid, or configures another plugin.
    pub fn parse(
        text: &[u8],
        read: impl FnOnce(&str) -> Result<Vec<u8>, String>,
    ) -> Result<Self, String> {
        let file: Admission = decode(to_value(text)?)?;
        let found = (&*file.api_version, &*file.kind);
        check_type(found, &ADMISSION_VERSIONS, "AdmissionConfiguration")?;
        let mut plugins = file.plugins.unwrap_or_default();
        if let Some(other) = plugins.iter().find(|plugin| plugin.name != PLUGIN) {
            let name = &other.name;
            return Err(format!(
                "only the plugin {PLUGIN} can be configured, not {name:?}"
            ));
        }
        let Some(plugin) = plugins.pop() else {
            return Ok(Self::default());
        };
        if !plugins.is_empty() {
            return Err(format!("the plugin {PLUGIN} is listed twice"));
        }
        let value = match (
            plugin.configuration,
            plugin.path.filter(|path| !path.is_empty()),
        ) {
            (Some(value), None) => Ok(value),
            (None, Some(path)) => read(&path).and_then(|text| to_value(&text)),
            _ => Err("it needs either a configuration or a path".to_owned()),
        };
        let config = value.and_then(decode).and_then(Self::of);
        config.map_err(|why| format!("plugin {PLUGIN}: {why}"))
    }

    fn of(document: Document) -> Result<Self, String> {
        let found = (&*document.api_version, &*document.kind);
        check_type(found, &PLUGIN_VERSIONS, "PodSecurityConfiguration")?;
        let mut labels = BTreeMap::new();
        for (key, value) in document.defaults.unwrap_or_default() {
            if !DEFAULT_KEYS.contains(&&*key) {
                return Err(format!("defaults: unknown field {key:?}"));
            }
            let value = value.filter(|value| !value.is_empty());
            labels.extend(value.map(|value| (format!("{PREFIX}{key}"), value)));
        }
        // Unlike a label, the default for `enforce` does not raise `warn`.
        let warn = labels.entry(format!("{PREFIX}warn"));
        warn.or_insert_with(|| "privileged".to_owned());
        let (defaults, errors) = Modes::parse(Some(&labels), Modes::default());
        if !errors.is_empty() {
            let label = format!("metadata.labels[{PREFIX}");
            return Err(errors.to_string().replace(&label, "defaults["));
        }
        let exemptions = document.exemptions.unwrap_or_default();
        let list = |field: &str, names: Option<Vec<String>>, is_valid: fn(&str) -> bool| {
            let names = names.unwrap_or_default();
            match names.iter().find(|name| !is_valid(name)) {
                Some(name) => Err(format!("exemptions.{field}: {name:?} is not a valid name")),
                None => Ok(names),
            }
        };
        Ok(Self {
            defaults,
            usernames: list("usernames", exemptions.usernames, |name| !name.is_empty())?,
            namespaces: list("namespaces", exemptions.namespaces, |name| {
                names::dns1123_label(name).is_empty()
            })?,
            runtime_classes: list("runtimeClasses", exemptions.runtime_classes, |name| {
                names::dns1123_subdomain(name).is_empty()
            })?,
        })
    }

    /// Why a request is not checked, as the audit log states it.
    pub(in crate::admission) fn exemption(
        &self,
        namespace: &str,
        user: Option<&str>,
        runtime_class: Option<&str>,
    ) -> Option<&'static str> {
        let reasons = [
            ("namespace", &self.namespaces, Some(namespace)),
            ("user", &self.usernames, user),
            ("runtimeClass", &self.runtime_classes, runtime_class),
        ];
        let mut reasons = reasons.into_iter();
        let found = reasons.find(|(_, all, name)| all.iter().any(|one| Some(&**one) == *name));
        found.map(|(reason, ..)| reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\n";
    const TYPE: &str =
        "apiVersion: pod-security.admission.config.k8s.io/v1, kind: PodSecurityConfiguration";

    fn parse(plugins: &str) -> Result<PodSecurityConfig, String> {
        let read = |path: &str| match path {
            "pss.yaml" => Ok(format!("{{{TYPE}, defaults: {{enforce: baseline}}}}").into_bytes()),
            _ => Err("no such file".to_owned()),
        };
        PodSecurityConfig::parse(format!("{HEAD}plugins: {plugins}").as_bytes(), read)
    }

    fn inline(fields: &str) -> Result<PodSecurityConfig, String> {
        parse(&format!(
            "[{{name: PodSecurity, configuration: {{{TYPE}, {fields}}}}}]"
        ))
    }

    #[test]
    fn a_configuration_is_inline_or_in_a_file() {
        let config = parse("[{name: PodSecurity, path: pss.yaml}]").unwrap();
        assert_eq!(config.defaults.enforce.to_string(), "baseline:latest");
        assert_eq!(config.defaults.warn.to_string(), "privileged:latest");
        assert_eq!(
            inline("defaults: {enforce: baseline, audit: ''}, exemptions: null"),
            Ok(config)
        );
        assert_eq!(parse("null"), Ok(PodSecurityConfig::default()));
    }

    #[test]
    fn whatever_would_have_no_effect_is_refused() {
        for (result, message) in [
            (
                parse("[{name: EventRateLimit, path: a}]"),
                "not \"EventRateLimit\"",
            ),
            (
                parse("[{name: PodSecurity}]"),
                "either a configuration or a path",
            ),
            (parse("[{name: PodSecurity, path: a}]"), "no such file"),
            (parse("[{name: PodSecurity}, {name: PodSecurity}]"), "twice"),
            (inline("default: {}"), "unknown field `default`"),
            (
                inline("defaults: {enforced: baseline}"),
                "unknown field \"enforced\"",
            ),
            (
                inline("defaults: {warn: strict}"),
                "defaults[warn]: Invalid value",
            ),
            (
                inline("defaults: {audit-version: '1.30'}"),
                "defaults[audit-version]",
            ),
            (
                inline("exemptions: {namespaces: [kube_system]}"),
                "\"kube_system\" is not",
            ),
        ] {
            let error = result.unwrap_err();
            assert!(error.contains(message), "{error}");
        }
    }
}
