//! An operator's settings for external registries.

use std::str::FromStr;

use reqwest::Url;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::remote_registries::{is_docker_hub, repository};
use crate::Reference;

/// Mirrors and certificate authorities of external registries.
#[derive(Clone, Debug, Default)]
pub struct RegistrySettings {
    /// Tried in order before the registry that an image names.
    pub mirrors: Vec<Mirror>,
    /// Trusted in addition to the machine's authorities.
    pub authorities: Vec<RegistryCa>,
}

/// The certificates of a PEM bundle.
#[derive(Clone, Debug)]
pub struct RegistryCa(pub(super) Vec<CertificateDer<'static>>);

impl RegistryCa {
    /// Parses a bundle.
    ///
    /// # Errors
    /// When it has no certificate, or an invalid one.
    pub fn from_pem(pem: &[u8]) -> Result<Self, String> {
        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let certificates = certificates.map_err(|e| format!("invalid PEM: {e}"))?;
        let (valid, invalid) =
            rustls::RootCertStore::empty().add_parsable_certificates(certificates.clone());
        match (valid, invalid) {
            (0, 0) => Err("it holds no PEM certificate".to_owned()),
            (_, 0) => Ok(Self(certificates)),
            _ => Err("it holds an invalid certificate".to_owned()),
        }
    }
}

/// A registry that serves another's images, written `REGISTRY=URL`. A path in the URL is a prefix of repository names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mirror {
    /// `None` mirrors every registry.
    registry: Option<String>,
    host: String,
    /// Empty, or ends with a slash.
    prefix: String,
    pub(super) plain_http: bool,
}

impl Mirror {
    /// The image's name at this mirror, if it mirrors the image's registry.
    pub(super) fn rewrite(&self, image: &Reference) -> Option<Reference> {
        let host = image.host.as_deref()?;
        let matches =
            |registry: &str| registry == host || (is_docker_hub(registry) && is_docker_hub(host));
        self.registry
            .as_deref()
            .is_none_or(matches)
            .then(|| Reference {
                host: Some(self.host.clone()),
                name: format!("{}{}", self.prefix, repository(image)),
                ..image.clone()
            })
    }
}

impl FromStr for Mirror {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let syntax =
            || "expected REGISTRY=URL, as in docker.io=https://mirror.example.com".to_owned();
        let (registry, url) = text.split_once('=').ok_or_else(syntax)?;
        let registry = match (registry, format!("{registry}/x").parse::<Reference>()) {
            ("*", _) => None,
            (_, Ok(image)) if image.host.is_some() && image.name == "x" => image.host,
            _ => return Err(syntax()),
        };
        let url = Url::parse(url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or_else(syntax)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err("a mirror's credentials belong in an image pull secret".to_owned());
        }
        // containerd's endpoints include the API's own prefix.
        let segments = url.path().split('/').filter(|segment| !segment.is_empty());
        let segments = segments.enumerate().filter(|segment| *segment != (0, "v2"));
        let prefix: String = segments.map(|(_, segment)| format!("{segment}/")).collect();
        let valid = format!("example.com/{prefix}x")
            .parse::<Reference>()
            .is_ok_and(|image| image.name == format!("{prefix}x"));
        if !valid || url.query().is_some() || url.fragment().is_some() {
            return Err(
                "the URL may have only a host, a port and a prefix of repository names".to_owned(),
            );
        }
        let host = url.host_str().ok_or_else(syntax)?;
        Ok(Self {
            registry,
            host: url
                .port()
                .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")),
            prefix,
            plain_http: url.scheme() == "http",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_renamed_for_their_mirrors() {
        for (mirror, image, expect) in [
            (
                "docker.io=https://m.example",
                "index.docker.io/app:v1",
                Some("m.example/library/app:v1"),
            ),
            (
                "ghcr.io=http://m.example:5000/v2/",
                "ghcr.io/a/b:v1",
                Some("m.example:5000/a/b:v1"),
            ),
            (
                "*=https://m.example/cache/v2",
                "quay.io/b:v1",
                Some("m.example/cache/v2/b:v1"),
            ),
            ("ghcr.io=https://m.example", "quay.io/b:v1", None),
            ("*=https://m.example", "b:v1", None),
        ] {
            let renamed = mirror
                .parse::<Mirror>()
                .unwrap()
                .rewrite(&image.parse().unwrap());
            assert_eq!(
                renamed.map(|r| r.to_string()).as_deref(),
                expect,
                "{mirror}"
            );
        }
    }

    #[test]
    fn invalid_settings_are_rejected() {
        for text in [
            "https://m.example",
            "ghcr.io=m.example",
            "ghcr.io/a=https://m.example",
            "ghcr.io=ftp://m.example",
            "ghcr.io=https://user:password@m.example",
            "ghcr.io=https://m.example/UPPER",
            "ghcr.io=https://m.example/?a",
        ] {
            assert!(text.parse::<Mirror>().is_err(), "{text}");
        }
        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        for pem in ["", "text", damaged] {
            assert!(RegistryCa::from_pem(pem.as_bytes()).is_err(), "{pem}");
        }
    }
}
