//! The configuration file and the messages of credential providers.
//!
//! Sources: <https://kubernetes.io/docs/reference/config-api/kubelet-config.v1/> and
//! <https://kubernetes.io/docs/reference/config-api/kubelet-credentialprovider.v1/>.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

use crate::credentials::{Auth, Keyring};

const CONFIG_GROUP: &str = "kubelet.config.k8s.io";
const MESSAGE_GROUP: &str = "credentialprovider.kubelet.k8s.io";

/// An invalid `CredentialProviderConfig`, or a provider that is not installed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ProviderConfigError(pub(super) String);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    providers: Vec<Spec>,
}

/// One provider of the configuration.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Spec {
    pub(super) name: String,
    pub(super) match_images: Vec<String>,
    default_cache_duration: GoDuration,
    api_version: String,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<Variable>>,
    token_attributes: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Variable {
    pub(super) name: String,
    #[serde(default)]
    pub(super) value: String,
}

struct GoDuration(Duration);

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let nanoseconds = euston_api::duration::parse(&text).map_err(D::Error::custom)?;
        let nanoseconds = u64::try_from(nanoseconds)
            .map_err(|_| D::Error::custom(format!("the duration {text:?} is negative")))?;
        Ok(Self(Duration::from_nanos(nanoseconds)))
    }
}

/// The images that a response is valid for.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Hash)]
pub(super) enum Scope {
    Image,
    Registry,
    Global,
}

impl Scope {
    /// The part of `HOST/REPOSITORY` that identifies a cached response.
    pub(super) fn key(self, image: &str) -> &str {
        match self {
            Self::Image => image,
            Self::Registry => image.split('/').next().unwrap_or_default(),
            Self::Global => "",
        }
    }
}

#[derive(Debug)]
pub(super) struct Response {
    pub(super) scope: Scope,
    pub(super) lifetime: Duration,
    pub(super) keyring: Keyring,
}

/// Parses and validates a configuration.
pub(super) fn providers(json: &[u8]) -> Result<Vec<Spec>, String> {
    let wrong_kind = || format!("expected a CredentialProviderConfig of {CONFIG_GROUP}/v1");
    // The parser would quote the whole of a wrong file, such as a private key.
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(wrong_kind());
    }
    let file: File = serde_json::from_slice(json).map_err(|error| {
        // The position refers to JSON, which the operator has usually not written.
        let message = error.to_string();
        let cause = message.rsplit_once(" at line ");
        cause.map_or(&*message, |(cause, _)| cause).to_owned()
    })?;
    if file.kind != "CredentialProviderConfig" || !is_version_of(CONFIG_GROUP, &file.api_version) {
        return Err(wrong_kind());
    }
    if file.providers.is_empty() {
        return Err("providers is empty".to_owned());
    }
    let mut names = HashSet::new();
    for spec in &file.providers {
        let name = spec.name.as_str();
        let problem = if matches!(name, "" | "." | "..") || name.contains(['/', ' ']) {
            "the name must be a file name without spaces"
        } else if !names.insert(name) {
            "the name is used twice"
        } else if !is_version_of(MESSAGE_GROUP, &spec.api_version) {
            "apiVersion must be credentialprovider.kubelet.k8s.io/v1, v1beta1 or v1alpha1"
        } else if spec.match_images.is_empty() {
            "matchImages is empty"
        } else if !spec.match_images.iter().all(|text| is_pattern(text)) {
            "matchImages must have the form HOST[:PORT][/PATH], with `*` only in the host"
        } else if spec.token_attributes.is_some() {
            "tokenAttributes is not supported; providers use the node's identity"
        } else {
            continue;
        };
        return Err(format!("provider {name:?}: {problem}"));
    }
    Ok(file.providers)
}

fn is_version_of(group: &str, api_version: &str) -> bool {
    let version = api_version.strip_prefix(group);
    matches!(version, Some("/v1" | "/v1beta1" | "/v1alpha1"))
}

fn is_pattern(text: &str) -> bool {
    let (authority, path) = text.split_once('/').unwrap_or((text, ""));
    let port = authority.rsplit_once(':').map(|(_, port)| port);
    let port = port.filter(|port| !port.ends_with(']'));
    !authority.is_empty()
        && !text.contains(char::is_whitespace)
        && !path.contains('*')
        && port.is_none_or(|port| port.parse::<u16>().is_ok())
}

impl Spec {
    pub(super) fn request(&self, image: &str) -> String {
        let kind = "CredentialProviderRequest";
        serde_json::json!({"apiVersion": self.api_version, "kind": kind, "image": image})
            .to_string()
    }

    /// Parses a provider's output. Errors quote none of it, because it contains passwords.
    pub(super) fn response(&self, json: &[u8]) -> Result<Response, &'static str> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Message {
            api_version: String,
            kind: String,
            cache_key_type: Scope,
            cache_duration: Option<GoDuration>,
            auth: Option<BTreeMap<String, Auth>>,
        }
        const INVALID: &str = "its output is not a valid CredentialProviderResponse";
        let message: Message = serde_json::from_slice(json).map_err(|_| INVALID)?;
        if message.kind != "CredentialProviderResponse" {
            return Err(INVALID);
        }
        if message.api_version != self.api_version {
            return Err("its response has another apiVersion than its configuration");
        }
        let mut keyring = Keyring::default();
        let auth = message.auth.unwrap_or_default();
        keyring.add(auth).map_err(|_| INVALID)?;
        let lifetime = message.cache_duration.as_ref();
        Ok(Response {
            scope: message.cache_key_type,
            lifetime: lifetime.unwrap_or(&self.default_cache_duration).0,
            keyring,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn config(change: Value) -> Result<Vec<Spec>, String> {
        let mut provider = json!({
            "name": "ecr-credential-provider",
            "matchImages": ["*.dkr.ecr.*.amazonaws.com", "[::1]:5000/team"],
            "defaultCacheDuration": "12h",
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
        });
        let fields = provider.as_object_mut().unwrap();
        fields.extend(change.as_object().unwrap().clone());
        let file = json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [provider]});
        providers(file.to_string().as_bytes())
    }

    #[test]
    fn invalid_configurations_are_rejected() {
        for (change, expected) in [
            (json!({"name": "../sh"}), "file name"),
            (json!({"matchImages": []}), "is empty"),
            (json!({"matchImages": ["a.example/*"]}), "only in the host"),
            (json!({"matchImages": ["https://a.example"]}), "the form"),
            (json!({"defaultCacheDuration": "-1s"}), "negative"),
            (json!({"defaultCacheDuration": "1 day"}), "duration"),
            (json!({"apiVersion": "v1"}), "apiVersion must be"),
            (json!({"tokenAttributes": {}}), "not supported"),
            (json!({"arguments": []}), "unknown field `arguments`"),
        ] {
            let error = config(change).err().unwrap();
            assert!(error.contains(expected), "{expected}: {error}");
        }
        let error = providers(br#""hidden""#).err().unwrap();
        assert!(!error.contains("hidden"), "{error}");
    }

    #[test]
    fn responses_set_their_lifetime_or_take_the_default() {
        let spec = config(json!({})).unwrap().remove(0);
        let parse = |version: &str, scope: &str, duration: Value| {
            let message = json!({
                "apiVersion": format!("{MESSAGE_GROUP}/{version}"), "kind": "CredentialProviderResponse",
                "cacheKeyType": scope, "cacheDuration": duration, "auth": null,
            });
            let response = spec.response(message.to_string().as_bytes()).ok()?;
            Some((response.scope.key("a.example/b"), response.lifetime))
        };
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        for (found, expected) in [
            (parse("v1", "Global", Value::Null), Some(("", hours(12)))),
            (
                parse("v1", "Registry", json!("6h0m0s")),
                Some(("a.example", hours(6))),
            ),
            (
                parse("v1", "Image", json!("0s")),
                Some(("a.example/b", hours(0))),
            ),
            (parse("v1", "Pod", Value::Null), None),
            (parse("v1beta1", "Global", Value::Null), None),
        ] {
            assert_eq!(found, expected);
        }
    }
}
