//! Where events are sent: a reference to an object, a URI, or a URI relative to the object's address.

use euston_api::names::{Problems, dns1123_label, dns1123_subdomain};
use url::Url;

use super::fields::Field;
use crate::Report;

/// Knative's `KReference`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// Such as `serving.knative.dev/v1`.
    pub api_version: String,
    /// Such as `Service`.
    pub kind: String,
    /// `None` for that of the referring object.
    pub namespace: Option<String>,
    /// The object's name.
    pub name: String,
}

impl Reference {
    pub(super) fn read(field: &Field, report: &mut Report) -> Option<Self> {
        let api_version = field.child("apiVersion").name(check_api_version, report);
        let check_kind = |kind: &str| dns1123_label(&kind.to_ascii_lowercase());
        let kind = field.child("kind").name(check_kind, report);
        let name = field.child("name").name(dns1123_subdomain, report);
        (field.child("group")).no_effect("apiVersion names the group", report);
        (field.child("address")).no_effect("status.address.url is used", report);
        let namespace = field.child("namespace");
        let namespace = match namespace.is_set() {
            true => Some(namespace.name(dns1123_label, report)?.to_owned()),
            false => None,
        };
        Some(Self {
            api_version: api_version?.to_owned(),
            kind: kind?.to_owned(),
            namespace,
            name: name?.to_owned(),
        })
    }
}

/// The parts become segments of a request's path.
fn check_api_version(text: &str) -> Problems {
    text.splitn(2, '/').flat_map(dns1123_subdomain).collect()
}

/// Knative's `Destination`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// The object whose address is the base.
    pub reference: Option<Reference>,
    /// Absolute exactly if there is no reference.
    uri: Option<String>,
}

impl Destination {
    pub(super) fn read(field: &Field, report: &mut Report) -> Option<Self> {
        let (reference, uri) = (field.child("ref"), field.child("uri"));
        if !reference.is_set() && !uri.is_set() {
            report.errors.required(field.path.clone(), "set ref or uri");
            return None;
        }
        (field.child("CACerts")).no_effect("the nodes' trusted certificates are used", report);
        (field.child("audience")).no_effect("deliveries have no OIDC token", report);
        let errors = report.errors.len();
        let reference = reference
            .is_set()
            .then(|| Reference::read(&reference, report));
        let destination = Self {
            reference: reference.flatten(),
            uri: uri.text(report).map(str::to_owned),
        };
        if report.errors.len() > errors {
            return None;
        }
        let base = destination.reference.as_ref().map(|_| "http://base");
        let is_absolute = (destination.uri.as_ref()).is_some_and(|uri| Url::parse(uri).is_ok());
        let detail = match base {
            Some(_) if is_absolute => "must be relative if ref is set",
            _ if destination.url(base).is_some() => return Some(destination),
            Some(_) => "must be a relative URL, such as /events",
            None => "must be an absolute http or https URL without credentials, unless ref is set",
        };
        report.errors.broken(uri.path, detail);
        None
    }

    /// The URL, given the address of the reference. `None` if that is not an HTTP URL.
    pub fn url(&self, address: Option<&str>) -> Option<String> {
        let first = address.or(self.uri.as_deref())?;
        let mut url = Url::parse(first).ok()?;
        if let (Some(_), Some(uri)) = (address, &self.uri) {
            url = url.join(uri).ok()?;
        }
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        if !matches!(url.scheme(), "http" | "https") || has_credentials {
            return None;
        }
        url.set_fragment(None);
        let url = String::from(url);
        // The parser adds a slash to an empty path. Clients compare the status with the text that they wrote.
        let is_joined = address.is_some() && self.uri.is_some();
        let is_as_written = !is_joined && url.strip_suffix('/') == Some(first);
        Some(if is_as_written { first.to_owned() } else { url })
    }
}
