//! Authentication with the ID tokens of an OpenID Connect provider. Follows
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#openid-connect-tokens>.
//!
//! One task fetches the provider's keys. Requests wait for it only if no known key verifies their token.

mod crypto;
pub(crate) mod verify;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use euston_access::User;
use parking_lot::Mutex;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{sleep, timeout};

pub use verify::Settings;
use verify::{Keys, Rejection, Verifier};

/// The shortest pause between two fetches, however many tokens have unknown keys.
const FETCH_PAUSE: Duration = Duration::from_secs(3);
/// Keys are fetched this often in any case, so that a withdrawn key stops working.
const REFRESH: Duration = Duration::from_secs(300);
/// The same after a failed fetch.
const RETRY: Duration = Duration::from_secs(10);
/// Of one document. No fetch starts during a `Retry-After`, unless it is longer than keys may stay unchecked.
const ATTEMPTS: euston_retry::Policy = euston_retry::Policy {
    attempts: 3,
    max_retry_after: REFRESH,
    ..euston_retry::Policy::DEFAULT
};
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;
/// How long a request waits for the next fetch.
const WAIT_MAX: Duration = Duration::from_secs(8);
/// Requests that wait for a fetch. Further ones get 401 at once.
const WAITING_MAX: usize = 256;
/// Verified tokens that are remembered. When the cache is full, it is emptied.
const VERIFIED_MAX: usize = 4_096;

/// The authenticator for one provider.
pub struct Oidc {
    verifier: Verifier,
    client: reqwest::Client,
    known: ArcSwap<FetchedKeys>,
    wanted: Notify,
    fetched: Notify,
    waiting: Semaphore,
}

/// The keys of one fetch, and the tokens that they verified.
#[derive(Default)]
struct FetchedKeys {
    keys: Keys,
    verified: Mutex<Verified>,
}

/// User and expiry, by the token's hash.
type Verified = HashMap<[u8; 32], (Arc<User>, u64)>;

impl Oidc {
    /// `client` fetches the provider's documents. The provider is not contacted here.
    ///
    /// # Errors
    /// A message that names the invalid flag.
    pub fn new(settings: Settings, client: reqwest::Client) -> Result<Self, String> {
        Ok(Oidc {
            verifier: Verifier::new(settings)?,
            client,
            known: ArcSwap::default(),
            wanted: Notify::new(),
            fetched: Notify::new(),
            waiting: Semaphore::new(WAITING_MAX),
        })
    }

    /// The user of a token, by the keys known now. `None` if the token is not from this provider.
    pub(super) fn review(&self, token: &str) -> Option<Result<Arc<User>, Rejection>> {
        let known = self.known.load();
        let hash: [u8; 32] = Sha256::digest(token).into();
        if let Some((user, expiry)) = known.verified.lock().get(&hash)
            && *expiry > jsonwebtoken::get_current_timestamp()
        {
            return Some(Ok(user.clone()));
        }
        if !self.verifier.is_issuer_of(token) {
            return None;
        }
        Some(match self.verifier.verify(token, &known.keys) {
            Ok((user, expiry)) => {
                let (user, mut verified) = (Arc::new(user), known.verified.lock());
                if verified.len() >= VERIFIED_MAX {
                    verified.clear();
                }
                verified.insert(hash, (user.clone(), expiry));
                Ok(user)
            }
            Err(rejection) => {
                if rejection == Rejection::UnknownKey {
                    self.wanted.notify_one();
                }
                Err(rejection)
            }
        })
    }

    /// As [`review`](Self::review), but waits for the next fetch if the token's key is unknown.
    pub(super) async fn authenticate(&self, token: &str) -> Option<Result<Arc<User>, Rejection>> {
        let fetched = self.fetched.notified();
        match (self.review(token), self.waiting.try_acquire()) {
            (Some(Err(Rejection::UnknownKey)), Ok(_permit)) => {
                let _ = timeout(WAIT_MAX, fetched).await;
                self.review(token)
            }
            (result, _) => result,
        }
    }

    /// Keeps the keys current. While the provider is unreachable, the last keys stay in use.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut last_error = None;
        loop {
            let error = match self.fetch_keys().await {
                Ok(keys) => {
                    self.known.store(Arc::new(FetchedKeys {
                        keys,
                        ..FetchedKeys::default()
                    }));
                    None
                }
                Err(error) => Some(error),
            };
            if let Some(error) = error.as_ref().filter(|_| error != last_error) {
                tracing::warn!(%error, "failed to fetch the OIDC provider's keys; retrying");
            }
            last_error = error;
            self.fetched.notify_waiters();
            sleep(FETCH_PAUSE).await;
            let period = if last_error.is_some() { RETRY } else { REFRESH };
            let _ = timeout(period, self.wanted.notified()).await;
        }
    }

    /// Follows <https://openid.net/specs/openid-connect-discovery-1_0.html#ProviderConfig>.
    async fn fetch_keys(&self) -> Result<Keys, String> {
        #[derive(Deserialize)]
        struct Discovery {
            issuer: String,
            jwks_uri: String,
        }
        let issuer = &self.verifier.settings.issuer_url;
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let discovery: Discovery = serde_json::from_slice(&self.get(&url).await?)
            .map_err(|error| format!("{url}: {error}"))?;
        if discovery.issuer != *issuer {
            let found = discovery.issuer;
            return Err(format!("{url} names the issuer {found:?}, not {issuer:?}"));
        }
        let url = discovery.jwks_uri;
        Keys::parse(&self.get(&url).await?).map_err(|why| format!("{url}: {why}"))
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        let failed = |error: reqwest::Error| euston_tls::chain(&error);
        let mut attempts = ATTEMPTS.start();
        let mut response = loop {
            let response = self.client.get(url).timeout(FETCH_TIMEOUT).send().await;
            let response = response.map_err(failed)?;
            let requested =
                euston_retry::retry_after(response.headers(), std::time::SystemTime::now());
            match attempts.next_delay(requested) {
                Some(delay) if euston_retry::is_transient(response.status()) => sleep(delay).await,
                _ => break response.error_for_status().map_err(failed)?,
            }
        };
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > DOCUMENT_BYTES_MAX {
                return Err(format!("{url} exceeds {DOCUMENT_BYTES_MAX} bytes"));
            }
        }
        Ok(body)
    }
}
