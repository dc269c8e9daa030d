//! How clients reach a release, and what protects it.

use std::collections::BTreeMap;

use euston_api::release::{APPLICATION, RELEASE};
use euston_api::{names, owners};
use euston_gateway::annotations::{
    self, ACCESS_LOG, AUTH_HEADERS, AUTH_SIGNIN, AUTH_URL, BASIC_AUTH_SECRET, CLIENT_RATE_LIMIT,
    COMPRESSION, FORCE_TLS, HSTS, REQUEST_SIZE_LIMIT,
};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use crate::ports::HttpProtocol;

pub(crate) const PREFIX: &str = "euston.dev/";

/// The annotations that decide which users have access.
pub const AUTHENTICATION: [&str; 2] = [BASIC_AUTH_SECRET, AUTH_URL];
/// A node port would bypass these.
const PROTECTIONS: [&str; 7] = [
    BASIC_AUTH_SECRET,
    AUTH_URL,
    AUTH_HEADERS,
    AUTH_SIGNIN,
    CLIENT_RATE_LIMIT,
    REQUEST_SIZE_LIMIT,
    FORCE_TLS,
];
const OTHER_SETTINGS: [&str; 3] = [ACCESS_LOG, COMPRESSION, HSTS];

/// Where the certificate of the domains comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Https {
    #[default]
    Off,
    /// The user provides [`tls_secret`].
    Secret,
    Acme,
}

/// The Secret with an application's certificate.
pub fn tls_secret(application: &str) -> String {
    format!("{application}-tls")
}

/// Whether clients reach the Service without the gateway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NodePort {
    #[default]
    Closed,
    /// The number that the Service has, or else a free one.
    Any,
    #[serde(untagged)]
    Fixed(u16),
}

/// The content of a release's Service and Ingress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Exposure {
    /// Without one there is no Service.
    #[serde(skip_serializing_if = "is_default")]
    pub port: Option<u16>,
    /// Set for an HTTP server that listens on a socket.
    #[serde(skip_serializing_if = "is_default")]
    pub protocol: Option<HttpProtocol>,
    #[serde(skip_serializing_if = "is_default")]
    pub node_port: NodePort,
    /// Without any there is no Ingress.
    #[serde(skip_serializing_if = "is_default")]
    pub domains: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub https: Https,
    /// Annotations of the Ingress.
    #[serde(skip_serializing_if = "is_default")]
    pub gateway: BTreeMap<String, String>,
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Why a value of [`RELEASE`] cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("the annotation {RELEASE} is invalid: {0}")]
pub struct Invalid(String);

pub(crate) fn annotation<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}

/// The application whose Deployment or Service this is. What a controller owns has none, because admission never sees its author.
pub fn application(meta: &ObjectMeta) -> Option<&str> {
    let label = meta.labels.as_ref()?.get(APPLICATION)?;
    let name = meta.name.as_deref()?;
    (label == name && owners::controller_of(meta).is_none()).then_some(name)
}

/// Whether a pod belongs to a release with authentication, or to one that cannot be read.
pub fn is_private(pod: &ObjectMeta) -> bool {
    let parsed = annotation(pod, RELEASE).map(serde_json::from_str::<Exposure>);
    parsed.is_some_and(|parsed| parsed.ok().is_none_or(|one| one.authenticates()))
}

impl Exposure {
    /// What a template declares. That of a 0.3.0 client declares nothing.
    ///
    /// # Errors
    /// If the annotation is malformed, or has a setting that would not protect.
    pub fn of(template: &PodTemplateSpec) -> Result<Option<Self>, Invalid> {
        let text = (template.metadata.as_ref()).and_then(|meta| annotation(meta, RELEASE));
        let parsed = text.map(serde_json::from_str::<Self>).transpose();
        let parsed = parsed.map_err(|error| Invalid(error.to_string()))?;
        parsed.iter().try_for_each(Self::check).map_err(Invalid)?;
        Ok(parsed)
    }

    fn check(&self) -> Result<(), String> {
        for (key, value) in &self.gateway {
            if !PROTECTIONS
                .iter()
                .chain(&OTHER_SETTINGS)
                .any(|known| known == key)
            {
                return Err(format!("{key} is not a setting of the gateway"));
            }
            annotations::check(key, value).map_err(|why| format!("{key}: {why}"))?;
        }
        for domain in &self.domains {
            let host = domain.strip_prefix("*.").unwrap_or(domain);
            if !names::dns1123_subdomain(host).is_empty() {
                return Err(format!("{domain:?} is not a host name"));
            }
        }
        let why = if self.authenticates() && self.has_node_port() {
            "a node port would bypass the authentication"
        } else if self.domains.is_empty() && !self.gateway.is_empty() {
            "the settings of the gateway need a domain"
        } else if self.is_reachable() && matches!(self.port, None | Some(0)) {
            "a domain or node port needs a port"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }

    /// Takes the pods' port if they lack this one, as after a change by a client that does not know the annotation.
    pub(crate) fn fitted_to(mut self, template: &PodTemplateSpec) -> Self {
        let containers = template.spec.iter().flat_map(|spec| &spec.containers);
        let ports = containers.flat_map(|one| one.ports.iter().flatten());
        let mut ports = ports.filter_map(|one| u16::try_from(one.container_port).ok());
        if self.port.is_some() && ports.clone().all(|port| Some(port) != self.port) {
            self.port = ports.next().or(self.port);
        }
        self
    }

    /// Whether it has a password or external authentication.
    pub fn authenticates(&self) -> bool {
        AUTHENTICATION
            .iter()
            .any(|key| self.gateway.contains_key(*key))
    }

    #[must_use]
    pub fn without_authentication(mut self) -> Self {
        for key in AUTHENTICATION
            .into_iter()
            .chain([AUTH_HEADERS, AUTH_SIGNIN])
        {
            self.gateway.remove(key);
        }
        self
    }

    /// Whether it has a setting that a node port would bypass.
    pub fn is_protected(&self) -> bool {
        PROTECTIONS
            .iter()
            .any(|key| self.gateway.contains_key(*key))
    }

    pub fn has_node_port(&self) -> bool {
        self.node_port != NodePort::Closed
    }

    /// Whether it has an address outside the cluster.
    pub fn is_reachable(&self) -> bool {
        self.has_node_port() || !self.domains.is_empty()
    }

    /// Adds each kind of protection that only `other` has.
    pub(crate) fn protect_like(&mut self, other: &Self) {
        for key in PROTECTIONS {
            let Some(value) = other.gateway.get(key) else {
                continue;
            };
            let own = self.gateway.entry(key.to_owned());
            let own = own.or_insert_with(|| value.clone());
            // A client could forge a header that one of the releases trusts and the list lacks.
            for name in value.split(',').filter(|_| key == AUTH_HEADERS) {
                if own.split(',').all(|listed| listed != name) {
                    *own = format!("{own},{name}");
                }
            }
        }
        if self.authenticates() || other.is_protected() && !other.has_node_port() {
            self.node_port = NodePort::Closed;
        }
        if self.https == Https::Off && other.gateway.contains_key(FORCE_TLS) {
            self.https = other.https;
        }
    }

    /// Whether both have a password, or both external authentication, but not the same.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let mut changed = self.clone();
        changed.authenticate_like(other);
        changed != *self
    }

    /// Takes the values of `other` where the two [conflict](Self::conflicts_with).
    pub(crate) fn authenticate_like(&mut self, other: &Self) {
        for key in AUTHENTICATION {
            if let Some((own, value)) = self.gateway.get_mut(key).zip(other.gateway.get(key))
                && own != value
            {
                own.clone_from(value);
                if let Some(page) = other.gateway.get(AUTH_SIGNIN).filter(|_| key == AUTH_URL) {
                    self.gateway.insert(AUTH_SIGNIN.to_owned(), page.clone());
                }
            }
        }
    }

    /// Whether it has each kind of protection that `other` has.
    pub fn covers(&self, other: &Self) -> bool {
        let mut both = self.clone();
        both.protect_like(other);
        both == *self || !self.is_reachable()
    }

    /// Takes the domains of `other` if it has none, because protections apply only to domains.
    pub(crate) fn default_domains(&mut self, other: &Self) {
        if self.domains.is_empty() {
            (self.domains, self.https) = (other.domains.clone(), other.https);
        }
    }

    /// Takes the protections of `other` if only that authenticates, and returns whether it did.
    pub fn keep_authentication(&mut self, other: &Self) -> bool {
        let is_lost = other.authenticates() && !self.authenticates();
        if is_lost {
            self.default_domains(other);
            self.protect_like(other);
        }
        is_lost
    }
}
