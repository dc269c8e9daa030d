//! The `OTEL_*` variables (<https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/>).
//!
//! The SDK replaces an invalid value with its default, so every variable is validated here, including those that it reads itself.

use crate::Error;
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::time::Duration;

const DEFAULT_ENDPOINT: &str = "http://localhost:4318";
const SAMPLERS: [&str; 6] = [
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];
/// The default limit of a queue's text, which is that of the standard 2,048 records with the longest log lines.
const QUEUE_BYTES_MAX: usize = 32 << 20;

pub(crate) type Pairs = Vec<(String, String)>;

#[derive(Debug, Default)]
pub(crate) struct Config {
    pub(crate) traces: Option<Signal>,
    pub(crate) logs: Option<Signal>,
    /// Attributes of every resource. Of two with the same key, the later applies.
    pub(crate) resource: Pairs,
    /// Variables that have no effect although a signal is exported.
    pub(crate) unused: Vec<String>,
}

/// How one signal is exported.
#[derive(Debug, Clone)]
pub(crate) struct Signal {
    pub(crate) name: &'static str,
    pub(crate) endpoint: String,
    pub(crate) headers: HeaderMap,
    /// A PEM file with additional certificate authorities.
    pub(crate) certificate: Option<String>,
    /// Of one request.
    pub(crate) timeout: Duration,
    pub(crate) delay: Duration,
    pub(crate) queue_max: usize,
    pub(crate) queue_bytes_max: usize,
    pub(crate) batch_max: usize,
}

/// The variables that are set and not empty, and the names that were looked up.
struct Variables {
    all: BTreeMap<String, String>,
    read: Vec<String>,
}

struct Variable {
    name: String,
    value: String,
}

impl Variable {
    fn invalid(&self, expected: &str) -> Error {
        let Self { name, value } = self;
        Error(format!("{name}={value:?} is not supported: use {expected}"))
    }

    fn one_of(&self, allowed: &[&'static str]) -> Result<&'static str, Error> {
        let mut all = allowed.iter().copied();
        all.find(|one| one.eq_ignore_ascii_case(&self.value))
            .ok_or_else(|| self.invalid(&allowed.join(" or ")))
    }

    /// `key=value,key=value` with percent-encoded values. The error omits the text, which may be a credential.
    fn pairs(&self) -> Result<Pairs, Error> {
        let pair = |entry: &str| {
            let (key, value) = entry.split_once('=')?;
            let value = percent_decode_str(value.trim()).decode_utf8().ok()?;
            (!key.trim().is_empty()).then(|| (key.trim().to_owned(), value.into_owned()))
        };
        let entries = self.value.split(',').filter(|one| !one.trim().is_empty());
        let pairs: Option<Pairs> = entries.map(pair).collect();
        pairs.ok_or_else(|| Error(format!("{} must be KEY=VALUE,KEY=VALUE", self.name)))
    }
}

impl Variables {
    fn get(&mut self, name: &str) -> Option<Variable> {
        let name = format!("OTEL_{name}");
        self.read.push(name.clone());
        let value = self.all.get(&name)?.clone();
        Some(Variable { name, value })
    }

    /// An option of the exporter. The signal's own variable takes precedence.
    fn option(&mut self, signal: &str, option: &str) -> Option<Variable> {
        let general = self.get(&format!("EXPORTER_OTLP_{option}"));
        self.get(&format!("EXPORTER_OTLP_{signal}_{option}"))
            .or(general)
    }
}

fn choice(variable: Option<Variable>, of: &[&'static str]) -> Result<Option<&'static str>, Error> {
    variable.map(|one| one.one_of(of)).transpose()
}

fn number(variable: Option<Variable>, default: u32) -> Result<u32, Error> {
    variable.map_or(Ok(default), |one| {
        let number = one.value.parse().ok().filter(|number| *number > 0);
        number.ok_or_else(|| one.invalid("a positive integer"))
    })
}

impl Config {
    pub(crate) fn parse(all: BTreeMap<String, String>) -> Result<Self, Error> {
        let read = Vec::new();
        let vars = &mut Variables { all, read };
        if choice(vars.get("SDK_DISABLED"), &["true", "false"])? == Some("true") {
            return Ok(Self::default());
        }
        let traces = Signal::parse(vars, "traces", "BSP", 5000, 2048)?;
        // A container writes lines in bursts that are much longer than the standard queue of 2,048.
        let logs = Signal::parse(vars, "logs", "BLRP", 1000, 65_536)?;
        if traces.is_none() && logs.is_none() {
            return Ok(Self::default());
        }
        choice(vars.get("METRICS_EXPORTER"), &["none", "prometheus"])?;
        check_tracing(vars)?;
        let attributes = vars.get("RESOURCE_ATTRIBUTES").map(|one| one.pairs());
        let mut resource = vec![("service.name".to_owned(), "euston".to_owned())];
        resource.extend(attributes.transpose()?.unwrap_or_default());
        let service = vars.get("SERVICE_NAME");
        resource.extend(service.map(|one| ("service.name".to_owned(), one.value)));
        let unused = vars.all.keys().filter(|name| !vars.read.contains(name));
        Ok(Self {
            traces,
            logs,
            resource,
            unused: unused.cloned().collect(),
        })
    }
}

/// The SDK reads the sampler itself, and only in lower case.
fn check_tracing(vars: &mut Variables) -> Result<(), Error> {
    if let Some(sampler) = vars.get("TRACES_SAMPLER") {
        if !SAMPLERS.contains(&sampler.value.as_str()) {
            return Err(sampler.invalid(&SAMPLERS.join(" or ")));
        }
        if sampler.value.ends_with("ratio")
            && let Some(ratio) = vars.get("TRACES_SAMPLER_ARG")
            && !(ratio.value.parse()).is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio))
        {
            return Err(ratio.invalid("a number from 0 to 1"));
        }
    }
    if let Some(propagators) = vars.get("PROPAGATORS") {
        let names = propagators.value.split(',').map(str::trim);
        if !names.filter(|name| *name != "baggage").eq(["tracecontext"]) {
            return Err(propagators.invalid("tracecontext or tracecontext,baggage"));
        }
    }
    Ok(())
}

impl Signal {
    /// `processor` is the prefix of the variables for batching.
    fn parse(
        vars: &mut Variables,
        name: &'static str,
        processor: &str,
        delay_millis: u32,
        queue_default: u32,
    ) -> Result<Option<Self>, Error> {
        let signal = &name.to_ascii_uppercase();
        let exporter = choice(vars.get(&format!("{signal}_EXPORTER")), &["otlp", "none"])?;
        let endpoint = match (exporter, vars.option(signal, "ENDPOINT")) {
            (Some("none"), _) | (None, None) => return Ok(None),
            (_, None) => format!("{DEFAULT_ENDPOINT}/v1/{name}"),
            (_, Some(url)) if !is_url(&url.value) => {
                let expected = "an http:// or https:// URL without credentials";
                return Err(Error(format!("{} must be {expected}", url.name)));
            }
            (_, Some(url)) if url.name.contains(signal) => url.value,
            (_, Some(url)) => format!("{}/v1/{name}", url.value.trim_end_matches('/')),
        };
        choice(vars.option(signal, "PROTOCOL"), &["http/protobuf"])?;
        choice(vars.option(signal, "COMPRESSION"), &["none"])?;
        for option in ["CLIENT_CERTIFICATE", "CLIENT_KEY"] {
            if let Some(file) = vars.option(signal, option) {
                return Err(file.invalid("a credential in OTEL_EXPORTER_OTLP_HEADERS"));
            }
        }
        let mut headers = HeaderMap::new();
        if let Some(variable) = vars.option(signal, "HEADERS") {
            for (name, value) in variable.pairs()? {
                let header =
                    (HeaderName::try_from(name).ok()).zip(HeaderValue::try_from(value).ok());
                let is_added =
                    header.is_some_and(|(name, value)| headers.try_insert(name, value).is_ok());
                if !is_added {
                    return Err(Error(format!("{} has an invalid header", variable.name)));
                }
            }
        }
        let queue_size = vars.get(&format!("{processor}_MAX_QUEUE_SIZE"));
        let queue_bytes_max = queue_size.as_ref().map_or(QUEUE_BYTES_MAX, |_| usize::MAX);
        let queue_max = number(queue_size, queue_default)? as usize;
        let mut batching = |key, default| number(vars.get(&format!("{processor}_{key}")), default);
        let delay = Duration::from_millis(batching("SCHEDULE_DELAY", delay_millis)?.into());
        let batch_max = queue_max.min(batching("MAX_EXPORT_BATCH_SIZE", 512)? as usize);
        let timeout = batching("EXPORT_TIMEOUT", u32::MAX)?;
        let timeout = timeout.min(number(vars.option(signal, "TIMEOUT"), 10_000)?);
        Ok(Some(Self {
            name,
            endpoint,
            headers,
            certificate: vars.option(signal, "CERTIFICATE").map(|file| file.value),
            timeout: Duration::from_millis(timeout.into()),
            delay,
            queue_max,
            queue_bytes_max,
            batch_max,
        }))
    }
}

fn is_url(text: &str) -> bool {
    text.parse().is_ok_and(|url: Uri| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && (url.authority()).is_some_and(|host| !host.as_str().contains('@'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `OTLP_` abbreviates `EXPORTER_OTLP_`.
    fn parse(line: &str) -> Result<Config, Error> {
        let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
        let name = |name: &str| format!("OTEL_{}", name.replace("OTLP_", "EXPORTER_OTLP_"));
        Config::parse(pairs.map(|(n, value)| (name(n), value.into())).collect())
    }

    #[test]
    fn a_signal_is_exported_only_with_an_endpoint_or_an_exporter() {
        for (line, expect) in [
            ("SERVICE_NAME=a OTLP_PROTOCOL=grpc", "- -"),
            ("OTLP_ENDPOINT=http://a SDK_DISABLED=TRUE", "- -"),
            (
                "OTLP_ENDPOINT=https://a/b/",
                "https://a/b/v1/traces https://a/b/v1/logs",
            ),
            ("OTLP_LOGS_ENDPOINT=http://a/x", "- http://a/x"),
            (
                "OTLP_ENDPOINT=http://a OTLP_TRACES_ENDPOINT=http://b LOGS_EXPORTER=none",
                "http://b -",
            ),
            ("TRACES_EXPORTER=otlp", "http://localhost:4318/v1/traces -"),
        ] {
            let config = parse(line).unwrap();
            let endpoints = [config.traces, config.logs];
            let endpoints = endpoints.map(|one| one.map_or("-".into(), |one| one.endpoint));
            assert_eq!(endpoints.join(" "), expect, "{line}");
        }
    }

    #[test]
    fn an_unsupported_value_is_an_error_that_names_its_variable_and_no_credential() {
        for pair in [
            "OTLP_PROTOCOL=grpc",
            "OTLP_LOGS_PROTOCOL=http/json",
            "OTLP_COMPRESSION=gzip",
            "OTLP_TRACES_ENDPOINT=collector:4318",
            "OTLP_TRACES_ENDPOINT=http://me:secret@a",
            "OTLP_HEADERS=secret",
            "OTLP_HEADERS=a=secret%0A",
            "OTLP_TIMEOUT=10s",
            "OTLP_CLIENT_KEY=/key",
            "BSP_MAX_QUEUE_SIZE=0",
            "TRACES_EXPORTER=zipkin",
            "METRICS_EXPORTER=otlp",
            "TRACES_SAMPLER=xray",
            "TRACES_SAMPLER_ARG=2 TRACES_SAMPLER=traceidratio",
            "PROPAGATORS=tracecontext,b3",
            "RESOURCE_ATTRIBUTES=a",
            "SDK_DISABLED=1",
        ] {
            let Error(error) = parse(&format!("OTLP_ENDPOINT=http://a {pair}")).unwrap_err();
            let name = pair.split('=').next().unwrap();
            assert!(error.contains(name) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn variables_without_effect_are_listed() {
        let config = parse("LOGS_EXPORTER=otlp SERVICE_NAME=a TRACES_SAMPLER_ARG=1").unwrap();
        assert_eq!(config.unused, ["OTEL_TRACES_SAMPLER_ARG"]);
    }

    #[test]
    fn any_encoded_value_is_read_back() {
        let alphabet = [',', '=', '%', ' ', '2', 'C', '+', 'é', '\n'];
        for seed in 0..9usize.pow(4) {
            let text: String = (0..4)
                .map(|at| alphabet[seed / 9usize.pow(at) % 9])
                .collect();
            let encoded =
                percent_encoding::utf8_percent_encode(&text, percent_encoding::NON_ALPHANUMERIC);
            let pairs = |value| {
                Variable {
                    name: String::new(),
                    value,
                }
                .pairs()
            };
            let expect = vec![("a".to_owned(), text.clone()), ("b".into(), "c=".into())];
            assert_eq!(pairs(format!("a={encoded}, b = c=,")), Ok(expect));
            let keys = pairs(text).unwrap_or_default();
            assert!(keys.iter().all(|(key, _)| !key.is_empty()), "{seed}");
        }
    }
}
