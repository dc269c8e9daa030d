//! The ConfigMaps of Knative Serving.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use euston_api::field::Path;
use euston_api::names::{dns1123_label, dns1123_subdomain};
use euston_api::quantity::Quantity;
use k8s_openapi::api::core::v1::ConfigMap;

use crate::defaults::container_name;
use crate::scaling::{HPA, KPA, Scaling, TARGETS, UNSUPPORTED};
use crate::values::{self, COUNT_MAX, Map, Reader, Report};

/// The namespace of the ConfigMaps.
pub const NAMESPACE: &str = "knative-serving";
/// The ConfigMap that names the domain of applications.
pub const DOMAIN: &str = "config-domain";
const AUTOSCALER: &str = "config-autoscaler";
const DEFAULTS: &str = "config-defaults";
const DEPLOYMENT: &str = "config-deployment";
const NETWORK: &str = "config-network";
const OBSERVABILITY: &str = "config-observability";

/// The default request timeout.
pub(crate) const TIMEOUT_SECONDS: u32 = 300;
/// The largest request timeout and concurrency limit that nodes accept.
pub(crate) const SECONDS_MAX: u32 = 86_400;
const CONCURRENCY_MAX: u32 = 1_000_000;

/// The cluster's settings. Absent and invalid keys have their defaults.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub(crate) autoscaler: Autoscaler,
    pub(crate) defaults: Defaults,
    pub(crate) progress_deadline: Option<Duration>,
    /// The duration of rollouts of Routes that set none.
    pub rollout_duration: Duration,
    /// Whether Routes and DomainMappings ask for certificates.
    pub external_domain_tls: bool,
    /// The template of a revision's `status.logUrl`, with `${REVISION_UID}`.
    pub log_url: Option<String>,
}

/// `config-autoscaler`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Autoscaler {
    /// The values for revisions without annotations.
    pub(crate) base: Scaling,
    pub(crate) hpa: bool,
    pub(crate) concurrency_target: Option<f64>,
    pub(crate) concurrency_percentage: Option<f64>,
    pub(crate) rps_target: Option<f64>,
    pub(crate) max_scale_limit: Option<u32>,
    pub(crate) keeps_one_pod: bool,
    pub(crate) forbids_zero_initial_scale: bool,
}

/// `config-defaults`.
#[derive(Clone, Debug)]
pub(crate) struct Defaults {
    pub(crate) timeout: u32,
    pub(crate) timeout_max: u32,
    pub(crate) response_start_timeout: Option<u32>,
    pub(crate) idle_timeout: Option<u32>,
    pub(crate) concurrency: u32,
    pub(crate) concurrency_min: u32,
    pub(crate) concurrency_max: u32,
    pub(crate) service_links: Option<bool>,
    pub(crate) container_name: Option<String>,
    pub(crate) init_container_name: Option<String>,
    /// Quantities, by `requests` or `limits` and the resource.
    pub(crate) resources: BTreeMap<(&'static str, &'static str), String>,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            timeout: TIMEOUT_SECONDS,
            timeout_max: SECONDS_MAX,
            response_start_timeout: None,
            idle_timeout: None,
            concurrency: 0,
            concurrency_min: 0,
            concurrency_max: 1000,
            service_links: None,
            container_name: None,
            init_container_name: None,
            resources: BTreeMap::new(),
        }
    }
}

impl Settings {
    /// Reads the ConfigMaps of [`NAMESPACE`], which `get` finds by name.
    pub fn load(get: impl Fn(&str) -> Option<Arc<ConfigMap>>) -> Self {
        let mut settings = Self::default();
        for name in [AUTOSCALER, DEFAULTS, DEPLOYMENT, NETWORK, OBSERVABILITY] {
            if let Some(map) = get(name) {
                settings.read(name, map.data.as_ref());
            }
        }
        settings
    }

    /// Reads one ConfigMap, and reports invalid values and keys that have no effect.
    pub(crate) fn read(&mut self, name: &str, data: Option<&Map>) -> Report {
        let mut keys = Reader::new(data, "", Path::new("data"));
        match name {
            AUTOSCALER => self.autoscaler = autoscaler(&mut keys),
            DEFAULTS => self.defaults = defaults(&mut keys),
            DEPLOYMENT => {
                self.progress_deadline = keys.duration("progress-deadline", 1..=SECONDS_MAX.into());
            }
            NETWORK => {
                let duration = keys.parse("rollout-duration", "a duration", rollout_duration);
                self.rollout_duration = duration.unwrap_or_default();
                // The second is the older name.
                let [new, old] = ["external-domain-tls", "auto-tls"].map(|key| {
                    keys.parse(key, "Enabled or Disabled", |text| {
                        match &*text.to_ascii_lowercase() {
                            "enabled" => Some(true),
                            "disabled" => Some(false),
                            _ => None,
                        }
                    })
                });
                self.external_domain_tls = new.or(old).unwrap_or(false);
            }
            OBSERVABILITY => {
                let url = keys.parse("logging.revision-url-template", "", Some);
                self.log_url = url.filter(|url| !url.is_empty()).map(str::to_owned);
            }
            DOMAIN => return domains(data),
            "config-features" => {
                return keys.finish("the fields of a pod are available without feature flags");
            }
            _ => {}
        }
        keys.finish(UNSUPPORTED)
    }
}

/// Validates a ConfigMap. Only those named `config-*` in [`NAMESPACE`] are Knative's.
pub fn validate(map: &ConfigMap) -> Report {
    let name = map.metadata.name.as_deref().unwrap_or_default();
    if map.metadata.namespace.as_deref() != Some(NAMESPACE) || !name.starts_with("config-") {
        return Report::default();
    }
    Settings::default().read(name, map.data.as_ref())
}

/// Parses a duration, or a number of seconds.
pub fn rollout_duration(text: &str) -> Option<Duration> {
    let seconds = text.parse::<u32>().ok();
    let seconds = seconds.map(|seconds| Duration::from_secs(seconds.into()));
    seconds.or_else(|| values::duration(text))
}

fn autoscaler(keys: &mut Reader<'_>) -> Autoscaler {
    let mut base = Scaling::default();
    base.read_shared_keys(keys, "stable-window");
    let mut rate = |name| {
        let parse = |text: &str| {
            text.parse()
                .ok()
                .filter(|n: &f64| n.is_finite() && *n > 1.0)
        };
        keys.parse(name, "a number greater than 1", parse)
    };
    base.up_rate = rate("max-scale-up-rate").unwrap_or(base.up_rate);
    base.down_rate = rate("max-scale-down-rate").unwrap_or(base.down_rate);
    let percentage = keys.number("container-concurrency-target-percentage", 0.01..=100.0);
    let class = |text| [KPA, HPA].contains(&text).then_some(text == HPA);
    let hpa = keys.parse("pod-autoscaler-class", &format!("{KPA} or {HPA}"), class);
    let limit = keys.count("max-scale-limit", 0..=COUNT_MAX);
    let config = Autoscaler {
        base,
        hpa: hpa.unwrap_or(false),
        concurrency_target: keys.number("container-concurrency-target-default", TARGETS),
        // Knative reads a value up to 1 as a fraction.
        concurrency_percentage: percentage.map(|n| if n <= 1.0 { n * 100.0 } else { n }),
        rps_target: keys.number("requests-per-second-target-default", TARGETS),
        max_scale_limit: limit.filter(|limit| *limit > 0),
        keeps_one_pod: keys.flag("enable-scale-to-zero") == Some(false),
        forbids_zero_initial_scale: keys.flag("allow-zero-initial-scale") == Some(false),
    };
    config.base.validate_bounds(keys, &config);
    config
}

fn defaults(keys: &mut Reader<'_>) -> Defaults {
    let mut config = Defaults::default();
    let max = keys.count("max-revision-timeout-seconds", 1..=SECONDS_MAX);
    config.timeout_max = max.unwrap_or(config.timeout_max);
    let timeout = keys.count("revision-timeout-seconds", 1..=config.timeout_max);
    config.timeout = timeout.unwrap_or(config.timeout.min(config.timeout_max));
    let mut optional = |name| keys.count(name, 0..=config.timeout_max).filter(|n| *n > 0);
    config.response_start_timeout = optional("revision-response-start-timeout-seconds");
    config.idle_timeout = optional("revision-idle-timeout-seconds");

    let max = keys.count("container-concurrency-max-limit", 1..=CONCURRENCY_MAX);
    config.concurrency_max = max.unwrap_or(config.concurrency_max);
    let concurrency = keys.count("container-concurrency", 0..=config.concurrency_max);
    config.concurrency = concurrency.unwrap_or(0);
    config.concurrency_min = (keys.flag("allow-container-concurrency-zero") == Some(false)).into();

    // `default` is the default of pods.
    let links = |text| values::flag(text).or((text == "default").then_some(true));
    config.service_links = keys.parse("enable-service-links", "true, false or default", links);
    let mut name = |key| {
        let expected = "a container name, which may contain {{.Name}} and {{.Namespace}}";
        keys.parse(key, expected, |text| {
            let is_valid = dns1123_label(&container_name(text, "a", "a")).is_empty();
            is_valid.then(|| text.to_owned())
        })
    };
    config.container_name = name("container-name-template");
    config.init_container_name = name("init-container-name-template");
    for resource in ["cpu", "memory", "ephemeral-storage"] {
        for (suffix, field) in [("request", "requests"), ("limit", "limits")] {
            let key = format!("revision-{resource}-{suffix}");
            let amount = keys.parse(&key, "a quantity of at least 0", |text| {
                let is_valid = Quantity::parse(text).is_ok_and(|amount| !amount.is_negative());
                is_valid.then(|| ((field, resource), text.to_owned()))
            });
            config.resources.extend(amount);
        }
    }
    config
}

/// The first key with an empty value is the domain.
fn domains(data: Option<&Map>) -> Report {
    let mut report = Report::default();
    let mut found = false;
    let entries = data.into_iter().flatten();
    for (domain, value) in entries.filter(|(key, _)| !key.starts_with('_')) {
        let path = Path::new("data").key(domain);
        let problems = dns1123_subdomain(domain);
        report.errors.invalid_each(&path, domain, problems);
        if !value.trim().is_empty() {
            report.no_effect(&path, "only a domain with an empty value is supported");
        } else if std::mem::replace(&mut found, true) {
            report.no_effect(&path, "only the first domain is used");
        }
    }
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, data: &[(&str, &str)]) -> Report {
        let data = data.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        Settings::default().read(name, Some(&data.collect()))
    }

    #[test]
    fn an_invalid_value_is_reported_with_its_key() {
        for (name, key, value) in [
            (AUTOSCALER, "stable-window", "1 minute"),
            (AUTOSCALER, "max-scale", "five"),
            (AUTOSCALER, "max-scale-up-rate", "1"),
            (AUTOSCALER, "enable-scale-to-zero", "no"),
            (AUTOSCALER, "container-concurrency-target-default", "NaN"),
            (AUTOSCALER, "pod-autoscaler-class", "keda"),
            (DEFAULTS, "revision-timeout-seconds", "0"),
            (DEFAULTS, "container-concurrency", "1001"),
            (DEFAULTS, "revision-cpu-request", "much"),
            (DEFAULTS, "container-name-template", "{{.UID}}"),
            (DEPLOYMENT, "progress-deadline", "600"),
            (NETWORK, "rollout-duration", "-1s"),
            (NETWORK, "external-domain-tls", "yes"),
            (DOMAIN, "Example_com", ""),
        ] {
            let report = check(name, &[(key, value)]);
            let paths: Vec<_> = report.errors.iter().map(|e| e.path.to_string()).collect();
            assert_eq!(paths, [format!("data[{key}]")]);
        }
        for other in [("min-scale", "3"), ("max-scale-limit", "1")] {
            let report = check(AUTOSCALER, &[("max-scale", "2"), other]);
            assert_eq!(report.errors.len(), 1, "{other:?}");
        }
    }

    #[test]
    fn only_keys_without_effect_cause_a_warning() {
        for (name, key, value, warns) in [
            (AUTOSCALER, "_example", "text", false),
            (AUTOSCALER, "stable-window", "30s", false),
            (AUTOSCALER, "target-burst-capacity", "200", true),
            (AUTOSCALER, "stableWindow", "30s", true),
            (NETWORK, "rollout-duration", "380", false),
            (NETWORK, "domain-template", "{{.Name}}", true),
            (DOMAIN, "example.com", "", false),
            (DOMAIN, "example.com", "selector: {app: a}", true),
            ("config-gc", "max-non-active-revisions", "1", true),
        ] {
            let report = check(name, &[(key, value)]);
            assert!(report.errors.is_empty(), "{report:?}");
            assert_eq!(report.warnings.len(), usize::from(warns), "{name} {key}");
        }
    }
}
