//! Credentials for registries, as Secrets and Docker's own file have them, and which of them an image takes.
//!
//! Sources: <https://kubernetes.io/docs/concepts/containers/images/#config-json> (which keys match which images)
//! and <https://kubernetes.io/docs/tasks/configure-pod-container/pull-image-private-registry/>.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde::Deserialize;

use crate::Reference;
use crate::client::is_docker_hub;

/// A credential for one registry.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credential {
    /// A user and a password, or an access token in its place.
    Password {
        /// The user.
        user: String,
        /// The password.
        password: String,
    },
    /// An OAuth 2 refresh token, which is exchanged for access tokens.
    IdentityToken(String),
    /// A bearer token that is sent unchanged.
    RegistryToken(String),
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Keep secrets out of logs.
        f.write_str(match self {
            Self::Password { .. } => "a password",
            Self::IdentityToken(_) => "an identity token",
            Self::RegistryToken(_) => "a registry token",
        })
    }
}

impl Credential {
    /// Its parts, for hashing.
    pub fn parts(&self) -> [&str; 2] {
        match self {
            Self::Password { user, password } => [user, password],
            Self::IdentityToken(token) => ["identity token", token],
            Self::RegistryToken(token) => ["registry token", token],
        }
    }
}

/// Credentials by registry and path.
#[derive(Clone, Debug, Default)]
pub struct Keyring {
    /// With `HOST[:PORT][/PATH]`; `*` and `?` may stand in the host.
    keys: Vec<(String, Credential)>,
}

#[derive(Deserialize)]
struct ConfigJson {
    #[serde(default)]
    auths: BTreeMap<String, Auth>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Auth {
    auth: Option<String>,
    username: Option<String>,
    password: Option<String>,
    identitytoken: Option<String>,
    registrytoken: Option<String>,
}

impl Keyring {
    /// Takes what a `config.json` of Docker has: the key `.dockerconfigjson` of a Secret of the type
    /// `kubernetes.io/dockerconfigjson`.
    ///
    /// # Errors
    /// A sentence about what is wrong with it, without any of its content.
    pub fn add_config_json(&mut self, text: &[u8]) -> Result<(), String> {
        let config: ConfigJson = serde_json::from_slice(text).map_err(|e| unreadable(&e))?;
        self.add(config.auths)
    }

    /// Takes what a `.dockercfg` has: the same without `auths` around it, in a Secret of the type
    /// `kubernetes.io/dockercfg`.
    ///
    /// # Errors
    /// As [`Keyring::add_config_json`].
    pub fn add_dockercfg(&mut self, text: &[u8]) -> Result<(), String> {
        self.add(serde_json::from_slice(text).map_err(|e| unreadable(&e))?)
    }

    pub(crate) fn add(&mut self, auths: BTreeMap<String, Auth>) -> Result<(), String> {
        for (place, auth) in auths {
            let credential = auth
                .credential()
                .ok_or_else(|| format!("its entry for {place:?} has neither auth nor password"))?;
            // Docker writes an empty entry when a credential helper stores the secret.
            self.keys
                .extend(credential.map(|credential| (plain_key(&place), credential)));
        }
        Ok(())
    }

    /// Whether it has nothing at all.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The credentials that match this image, most specific first, without duplicates.
    pub fn find(&self, image: &Reference) -> Vec<Credential> {
        let Some(host) = &image.host else {
            return Vec::new();
        };
        let mut fitting: Vec<&(String, Credential)> = self
            .keys
            .iter()
            .filter(|(key, _)| fits(key, host, &image.name))
            .collect();
        // Reverse order puts longer paths before their prefixes, as in the kubelet. Equal keys keep
        // their order.
        fitting.sort_by(|(a, _), (b, _)| b.cmp(a));
        let mut found: Vec<Credential> = Vec::new();
        for (_, credential) in fitting {
            if !found.contains(credential) {
                found.push(credential.clone());
            }
        }
        found
    }
}

fn unreadable(error: &serde_json::Error) -> String {
    // The parser's message may quote a secret.
    format!(
        "it is not the JSON that is expected (line {}, column {})",
        error.line(),
        error.column()
    )
}

impl Auth {
    /// `None` for what cannot be read, `Some(None)` where there is nothing.
    fn credential(self) -> Option<Option<Credential>> {
        let full = |text: Option<String>| text.filter(|text| !text.is_empty());
        if let Some(token) = full(self.identitytoken) {
            return Some(Some(Credential::IdentityToken(token)));
        }
        if let Some(token) = full(self.registrytoken) {
            return Some(Some(Credential::RegistryToken(token)));
        }
        let (user, password) = match (full(self.username), full(self.password), full(self.auth)) {
            (Some(user), Some(password), _) => (user, password),
            (_, _, Some(auth)) => {
                let auth = auth.trim();
                let bytes = STANDARD
                    .decode(auth)
                    .or_else(|_| STANDARD_NO_PAD.decode(auth));
                let text = String::from_utf8(bytes.ok()?).ok()?;
                let (user, password) = text.split_once(':')?;
                (user.to_owned(), password.trim_end_matches('\0').to_owned())
            }
            (None, None, None) => return Some(None),
            _ => return None,
        };
        Some(Some(Credential::Password { user, password }))
    }
}

/// `https://index.docker.io/v1/` is the oldest way to write `docker.io`.
fn plain_key(place: &str) -> String {
    let rest = place
        .strip_prefix("https://")
        .or_else(|| place.strip_prefix("http://"))
        .unwrap_or(place);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = path.trim_end_matches('/');
    let path = match path.split_once('/') {
        Some(("v1" | "v2", rest)) => rest,
        None if matches!(path, "v1" | "v2") => "",
        _ => path,
    };
    let host = if is_docker_hub(host) {
        "docker.io"
    } else {
        host
    };
    if path.is_empty() {
        host.to_owned()
    } else {
        format!("{host}/{path}")
    }
}

/// Whether `HOST[:PORT][/PATH]` covers an image, as a key of a [`Keyring`] would.
pub(crate) fn matches(pattern: &str, image: &Reference) -> bool {
    let host = image.host.as_deref();
    host.is_some_and(|host| fits(&plain_key(pattern), host, &image.name))
}

fn fits(key: &str, host: &str, name: &str) -> bool {
    let host = if is_docker_hub(host) {
        "docker.io"
    } else {
        host
    };
    let (key_host, path) = key.split_once('/').unwrap_or((key, ""));
    let port = |host: &str| match host.rsplit_once(':') {
        Some((_, port)) if !port.ends_with(']') => port.to_owned(),
        _ => String::new(),
    };
    let bare = |host: &str| match host.rsplit_once(':') {
        Some((bare, port)) if !port.ends_with(']') => bare.to_owned(),
        _ => host.to_owned(),
    };
    let (wanted, found) = (bare(key_host), bare(host));
    let labels = (wanted.split('.'), found.split('.'));
    port(key_host) == port(host)
        && labels.0.clone().count() == labels.1.clone().count()
        && labels
            .0
            .zip(labels.1)
            .all(|(p, t)| glob(p.as_bytes(), t.as_bytes()))
        && name
            .strip_prefix(path)
            .is_some_and(|rest| path.is_empty() || rest.is_empty() || rest.starts_with('/'))
}

/// `*` for any letters, `?` for one.
fn glob(pattern: &[u8], text: &[u8]) -> bool {
    // `star` is where to backtrack to if the last `*` must match one more byte.
    let (mut p, mut t, mut star) = (0, 0, None);
    while t < text.len() {
        match pattern.get(p) {
            Some(b'*') => {
                star = Some((p + 1, t));
                p += 1;
            }
            Some(c) if *c == b'?' || *c == text[t] => (p, t) = (p + 1, t + 1),
            _ => match star {
                Some((after, taken)) => {
                    (p, t) = (after, taken + 1);
                    star = Some((after, taken + 1));
                }
                None => return false,
            },
        }
    }
    pattern[p..].iter().all(|c| *c == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn password(user: &str, password: &str) -> Credential {
        Credential::Password {
            user: user.into(),
            password: password.into(),
        }
    }

    #[test]
    fn keys_match_images_as_kubernetes_documents_it() {
        for (key, image, expect) in [
            ("ghcr.io", "ghcr.io/a/b", true),
            ("https://ghcr.io", "ghcr.io/a/b:v1", true),
            ("https://ghcr.io/v2/", "ghcr.io/a/b:v1", true),
            ("ghcr.io", "other.io/a", false),
            ("*.azurecr.io", "my.azurecr.io/a", true),
            ("*.azurecr.io", "azurecr.io/a", false),
            ("*.azurecr.io", "a.my.azurecr.io/a", false),
            ("re*y.example.com", "registry.example.com/a", true),
            ("re*y.example.com", "registrz.example.com/a", false),
            ("example.com/team", "example.com/team/app", true),
            ("example.com/team", "example.com/team", true),
            ("example.com/team", "example.com/teams/app", false),
            ("example.com:5000", "example.com:5000/a", true),
            ("example.com:5000", "example.com/a", false),
            ("example.com", "example.com:5000/a", false),
            ("[::1]:5000", "[::1]:5000/a", true),
            ("https://index.docker.io/v1/", "docker.io/a", true),
            ("docker.io", "index.docker.io/a", true),
            ("ghcr.io", "app", false),
        ] {
            let auths = json!({"auths": {key: {"username": "u", "password": "p"}}});
            let mut keyring = Keyring::default();
            keyring
                .add_config_json(auths.to_string().as_bytes())
                .unwrap();
            let found = keyring.find(&image.parse().unwrap());
            assert_eq!(!found.is_empty(), expect, "{key} for {image}");
        }
    }

    #[test]
    fn the_most_particular_credentials_come_first_and_none_twice() {
        let mut keyring = Keyring::default();
        let legacy = json!({"example.com": {"auth": STANDARD.encode("all:p:q")}});
        keyring
            .add_dockercfg(legacy.to_string().as_bytes())
            .unwrap();
        let config = json!({"auths": {
            "example.com": {"auth": STANDARD.encode("all:p:q")},
            "example.com/team": {"username": "team", "password": "p"},
            "example.com/team/app": {"identitytoken": "i"},
            "helped.example.com": {},
        }, "credsStore": "desktop"});
        keyring
            .add_config_json(config.to_string().as_bytes())
            .unwrap();
        assert_eq!(
            keyring.find(&"example.com/team/app:v1".parse().unwrap()),
            [
                Credential::IdentityToken("i".into()),
                password("team", "p"),
                password("all", "p:q")
            ]
        );
        let helped = "helped.example.com/x".parse().unwrap();
        assert!(keyring.find(&helped).is_empty());
    }

    #[test]
    fn damaged_secrets_are_described_and_not_quoted() {
        for text in [
            r#"{"auths": "topsecret"}"#,
            r#"{"auths": {"a.io": {"auth": "topsecret!"}}}"#,
            r#"{"auths": {"a.io": {"auth": "dG9wc2VjcmV0"}}}"#,
            r#"{"auths": {"a.io": {"password": "topsecret"}}}"#,
            "topsecret",
        ] {
            let error = Keyring::default()
                .add_config_json(text.as_bytes())
                .unwrap_err();
            assert!(!error.contains("secret"), "{error}");
        }
        assert_eq!(format!("{:?}", password("u", "secret")), "a password");
    }
}
