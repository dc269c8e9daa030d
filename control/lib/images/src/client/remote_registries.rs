//! Connections and authentication to external registries.
//!
//! This uses `reqwest` instead of `oci-client`, which reads manifests and tokens of any length into
//! memory, reuses one caller's credentials for the next, and has no redirect policy. A node pulls
//! arbitrary images for tenants that must not use each other's secrets.
//!
//! Sources: <https://github.com/opencontainers/distribution-spec/blob/main/spec.md>,
//! <https://distribution.github.io/distribution/spec/auth/token/> (and `oauth/` beside it).

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use euston_tls::{is_loopback, outside_client, public_config};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use http_auth::parser::ChallengeParser;
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use reqwest::redirect::Policy;
use reqwest::{RequestBuilder, Url};
use serde::Deserialize;
use tokio::sync::OnceCell;

use super::ImageError;
use super::error::{ErrorContext, chain};
use super::read::{ANSWER_TIMEOUT, ReplyBody};
use super::settings::RegistrySettings;
use super::throttle::{Account, Throttle};
use crate::Reference;
use crate::credentials::Credential;

/// Registries redirect blob requests once, or rarely twice.
const REDIRECTS_MAX: usize = 5;
/// A token is a few kilobytes.
const TOKEN_BYTES_MAX: usize = 256 << 10;
/// Short, because a mirror or the pod's own back-off follows. During a longer `Retry-After`, requests fail without being sent.
const RETRIES: euston_retry::Policy = euston_retry::Policy {
    attempts: 3,
    max_retry_after: Duration::from_secs(5),
    ..euston_retry::Policy::DEFAULT
};

/// The client for external registries. Clones share connections.
#[derive(Clone)]
pub(super) struct RemoteRegistries {
    /// Made on first use: reading the machine's certificates takes longer than starting a node.
    http: Arc<OnceCell<reqwest::Client>>,
    /// `HOST[:PORT]` of registries that use plain HTTP.
    plain: Arc<[String]>,
    pub(super) settings: Arc<RegistrySettings>,
    throttle: Arc<Throttle>,
}

impl RemoteRegistries {
    pub(super) fn new(plain: Vec<String>) -> Self {
        Self {
            http: Arc::default(),
            plain: plain.into(),
            settings: Arc::default(),
            throttle: Arc::default(),
        }
    }

    pub(super) fn with_settings(self, settings: RegistrySettings) -> Self {
        Self {
            http: Arc::default(),
            settings: Arc::new(settings),
            ..self
        }
    }

    /// Whether a registry is reached without TLS.
    pub(super) fn is_plain(&self, host: &str) -> bool {
        is_loopback(host) || self.plain.iter().any(|p| p == host)
    }

    /// Opens a session for one repository and credential.
    pub(super) async fn session(
        &self,
        host: &str,
        plain: bool,
        name: &str,
        credential: Option<Credential>,
    ) -> Result<Session, String> {
        let http = self.http.get_or_try_init(|| async {
            let settings = self.settings.clone();
            let made = tokio::task::spawn_blocking(move || client(&settings)).await;
            made.map_err(|e| e.to_string())?
        });
        let scheme = if plain { "http" } else { "https" };
        Ok(Session {
            http: http.await?.clone(),
            base: format!("{scheme}://{}", api_host(host)),
            scope: format!("repository:{name}:pull"),
            plain,
            credential,
            authorization: Mutex::default(),
            throttle: self.throttle.clone(),
        })
    }
}

/// The repository's name as its registry has it: Docker Hub has the short ones in `library/`.
pub(super) fn repository(reference: &Reference) -> String {
    match reference.host.as_deref() {
        Some(host) if is_docker_hub(host) && !reference.name.contains('/') => {
            format!("library/{}", reference.name)
        }
        _ => reference.name.clone(),
    }
}

pub(crate) fn is_docker_hub(host: &str) -> bool {
    matches!(host, "docker.io" | "index.docker.io")
}

fn api_host(host: &str) -> &str {
    if is_docker_hub(host) {
        "registry-1.docker.io"
    } else {
        host
    }
}

fn client(settings: &RegistrySettings) -> Result<reqwest::Client, String> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(settings.authorities.iter().flat_map(|ca| ca.0.clone()));
    let tls = public_config(roots).map_err(|e| e.to_string())?;
    let redirects = Policy::custom(|attempt| {
        let before = attempt.previous();
        let secret = before.last().is_some_and(|url| url.scheme() == "https");
        if before.len() > REDIRECTS_MAX {
            attempt.error(format!("it redirects more than {REDIRECTS_MAX} times"))
        } else if secret && attempt.url().scheme() != "https" {
            attempt.error("it redirects from https to a URL without TLS")
        } else {
            attempt.follow()
        }
    });
    let builder = outside_client(tls).read_timeout(ANSWER_TIMEOUT);
    builder.redirect(redirects).build().map_err(|e| chain(&e))
}

/// One caller's authentication state for a repository.
pub(super) struct Session {
    http: reqwest::Client,
    base: String,
    scope: String,
    plain: bool,
    credential: Option<Credential>,
    /// The `Authorization` header that resulted from the last challenge.
    authorization: Mutex<Option<HeaderValue>>,
    throttle: Arc<Throttle>,
}

impl Session {
    /// Sends a request, and repeats it with authorization after a challenge.
    pub(super) async fn request(
        &self,
        method: &Method,
        path: &str,
        accept: Option<&str>,
        about: &ErrorContext,
    ) -> Result<Response<ReplyBody>, ImageError> {
        let first = self.once(method, path, accept, about).await?;
        if first.status() != StatusCode::UNAUTHORIZED {
            return Ok(first);
        }
        let Some(challenge) = Challenge::read(first.headers()) else {
            return Ok(first);
        };
        let answer = match challenge {
            Challenge::Basic => match &self.credential {
                Some(Credential::Password { user, password }) => basic(user, password),
                _ => return Ok(first),
            },
            Challenge::Bearer { .. } => match &self.credential {
                Some(Credential::RegistryToken(token)) => format!("Bearer {token}"),
                _ => format!("Bearer {}", self.token(challenge, about).await?),
            },
        };
        let mut answer = HeaderValue::try_from(answer).map_err(|e| about.damaged(e))?;
        answer.set_sensitive(true);
        *self.authorization.lock() = Some(answer);
        self.once(method, path, accept, about).await
    }

    async fn once(
        &self,
        method: &Method,
        path: &str,
        accept: Option<&str>,
        about: &ErrorContext,
    ) -> Result<Response<ReplyBody>, ImageError> {
        let mut request = self
            .http
            .request(method.clone(), format!("{}{path}", self.base));
        if let Some(accept) = accept {
            request = request.header(ACCEPT, accept);
        }
        let authorization = self.authorization.lock().clone();
        if let Some(value) = authorization {
            // The header is dropped on redirects to other hosts.
            request = request.header(AUTHORIZATION, value);
        }
        self.send(request, about).await
    }

    /// Fetches a token from the realm that the challenge names.
    async fn token(
        &self,
        challenge: Challenge,
        about: &ErrorContext,
    ) -> Result<String, ImageError> {
        /// Some token servers set both fields.
        #[derive(Deserialize)]
        struct TokenResponse {
            token: Option<String>,
            access_token: Option<String>,
        }
        let Challenge::Bearer {
            realm,
            service,
            scope,
        } = challenge
        else {
            return Err(about.damaged("the registry sent no bearer challenge"));
        };
        let mut url = Url::parse(&realm)
            .map_err(|e| about.damaged(format!("invalid token endpoint {realm:?}: {e}")))?;
        if url.scheme() != "https" && !self.plain {
            return Err(about.damaged(format!(
                "the registry's token endpoint {realm:?} does not use TLS"
            )));
        }
        let scope = scope.unwrap_or_else(|| self.scope.clone());
        let service = service.unwrap_or_default();
        let request = if let Some(Credential::IdentityToken(token)) = &self.credential {
            let form = form_urlencoded::Serializer::new(String::new())
                .append_pair("grant_type", "refresh_token")
                .append_pair("service", &service)
                .append_pair("client_id", "euston")
                .append_pair("scope", &scope)
                .append_pair("refresh_token", token)
                .finish();
            let kind = "application/x-www-form-urlencoded";
            self.http.post(url).header(CONTENT_TYPE, kind).body(form)
        } else {
            url.query_pairs_mut()
                .append_pair("service", &service)
                .append_pair("scope", &scope);
            let request = self.http.get(url);
            match &self.credential {
                Some(Credential::Password { user, password }) => {
                    request.header(AUTHORIZATION, basic(user, password))
                }
                _ => request,
            }
        };
        let response = self.send(request, about).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), TOKEN_BYTES_MAX).collect();
        let body = body.await.map_err(|e| about.transport(e))?.to_bytes();
        if status != StatusCode::OK {
            // Some token servers respond to a wrong password with 400.
            let denied = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
            let status = if denied {
                StatusCode::UNAUTHORIZED
            } else {
                status
            };
            return Err(about.refused(status, &body));
        }
        let answer = serde_json::from_slice::<TokenResponse>(&body).ok();
        answer
            .and_then(|answer| answer.token.or(answer.access_token))
            .ok_or_else(|| about.damaged(format!("{realm} responded without a token")))
    }

    /// Sends a request, and repeats it after a transient status.
    async fn send(
        &self,
        mut request: RequestBuilder,
        about: &ErrorContext,
    ) -> Result<Response<ReplyBody>, ImageError> {
        let account: Account = (self.base.clone(), self.credential.clone());
        let mut attempts = RETRIES.start();
        let may_wait = |status, delay: Duration| match delay > RETRIES.max_retry_after {
            true => Err(about.refused(
                status,
                format!("next attempt in {} s (Retry-After)", delay.as_secs()).as_bytes(),
            )),
            false => Ok(()),
        };
        loop {
            if let Some((status, delay)) = self.throttle.remaining(&account) {
                may_wait(status, delay)?;
                tokio::time::sleep(delay).await;
            }
            let retry = request.try_clone();
            let sent = request.send().await;
            let response = sent.map_err(|e| about.transport(Box::new(e)))?;
            let (status, mut delay) = (response.status(), None);
            if euston_retry::is_transient(status) {
                let requested = euston_retry::retry_after(response.headers(), SystemTime::now());
                if let Some(requested) = requested {
                    self.throttle.record(&account, status, requested);
                    may_wait(status, requested)?;
                }
                delay = attempts.next_delay(requested);
            }
            let Some((retry, delay)) = retry.zip(delay) else {
                let response = Response::<reqwest::Body>::from(response);
                return Ok(response.map(|body| body.map_err(std::io::Error::other).boxed_unsync()));
            };
            request = retry;
            tokio::time::sleep(delay).await;
        }
    }
}

fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

/// A `WWW-Authenticate` challenge.
#[derive(Debug, PartialEq, Eq)]
enum Challenge {
    Basic,
    Bearer {
        realm: String,
        service: Option<String>,
        scope: Option<String>,
    },
}

impl Challenge {
    /// The best challenge offered; Bearer is preferred to Basic.
    fn read(headers: &HeaderMap) -> Option<Self> {
        let mut basic = None;
        for value in headers.get_all(WWW_AUTHENTICATE) {
            let Ok(text) = value.to_str() else { continue };
            // Parsing cannot resume after a malformed challenge.
            for challenge in ChallengeParser::new(text).map_while(Result::ok) {
                let get = |name: &str| {
                    let mut params = challenge.params.iter();
                    let found = params.find(|(key, _)| key.eq_ignore_ascii_case(name));
                    found.map(|(_, value)| value.to_unescaped())
                };
                if challenge.scheme.eq_ignore_ascii_case("bearer")
                    && let Some(realm) = get("realm")
                {
                    return Some(Self::Bearer {
                        realm,
                        service: get("service"),
                        scope: get("scope").filter(|scope| !scope.is_empty()),
                    });
                }
                if challenge.scheme.eq_ignore_ascii_case("basic") {
                    basic = Some(Self::Basic);
                }
            }
        }
        basic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenges_are_read_as_registries_write_them() {
        let bearer = |realm: &str, service: Option<&str>, scope: Option<&str>| {
            Some(Challenge::Bearer {
                realm: realm.into(),
                service: service.map(Into::into),
                scope: scope.map(Into::into),
            })
        };
        let hub = r#"Bearer realm="https://auth.docker.io/token",service="registry.docker.io",scope="repository:a/b:pull""#;
        let hub_read = bearer(
            "https://auth.docker.io/token",
            Some("registry.docker.io"),
            Some("repository:a/b:pull"),
        );
        for (headers, expect) in [
            (&[hub][..], hub_read),
            (&[r#"Basic realm="x""#], Some(Challenge::Basic)),
            (
                &[r#"Basic realm="x", bearer Realm="https://t/""#],
                bearer("https://t/", None, None),
            ),
            (
                &["Basic realm=\"x\"", "Bearer realm=\"https://t/\""],
                bearer("https://t/", None, None),
            ),
            (&["Bearer"], None),
            (&["Negotiate"], None),
            (&["\"\"\""], None),
            (&[], None),
        ] {
            let mut map = HeaderMap::new();
            for value in headers {
                map.append(WWW_AUTHENTICATE, value.parse().unwrap());
            }
            assert_eq!(Challenge::read(&map), expect, "{headers:?}");
        }
    }

    #[test]
    fn only_loopback_registries_are_spoken_to_without_tls() {
        for (host, expect) in [
            ("localhost:5000", true),
            ("localhost", true),
            ("127.0.0.1:5000", true),
            ("127.8.9.1", true),
            ("[::1]:5000", true),
            ("[::1]", true),
            ("localhost.example.com", false),
            ("127.0.0.1.example.com:80", false),
            ("10.0.0.1:5000", false),
            ("[fe80::1]:5000", false),
            ("ghcr.io", false),
        ] {
            assert_eq!(is_loopback(host), expect, "{host}");
        }
    }

    #[test]
    fn docker_hub_has_its_own_names() {
        for (text, expect) in [
            ("docker.io/nginx", "library/nginx"),
            ("docker.io/a/b", "a/b"),
            ("ghcr.io/app", "app"),
        ] {
            assert_eq!(repository(&text.parse().unwrap()), expect);
        }
        assert_eq!(api_host("docker.io"), "registry-1.docker.io");
        assert_eq!(api_host("ghcr.io"), "ghcr.io");
    }
}
