//! Authenticates bearer tokens and issues service account tokens.
//!
//! A token's signature is verified once. Every request checks in the caches that the objects bound
//! to the token still exist, which costs only a revision comparison while they are unchanged.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use euston_access::User;
use euston_access::token::{Claims, ISSUER, KeyRing, Named, SigningKey, bootstrap, key, request};
use euston_kinds::FromJson;
use euston_model::error::{ApiError, Result};
use k8s_openapi::ByteString;
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequestSpec};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;

use super::standby::StandbyIndex;
use crate::resources::table::Table;
use crate::storage::{Derived, Entry, ObjectKey, ResourceCache, Storage};

/// The size of the verified-token cache: about 1 KiB each, enough for 8,000 pods that use the API.
/// When it is full, expired tokens are evicted. If none have expired, the cache is cleared.
const KNOWN_MAX: usize = 8_192;

/// How long tokens stay valid after their object's deletion timestamp, in seconds, to allow a
/// graceful shutdown.
const FAREWELL: i64 = 60;

const EXTRA: &str = "authentication.kubernetes.io/";

/// The storage name of the first signing key. Later keys append the time at which they become
/// active.
const KEYS: &str = "serviceaccounts";

/// How long a new key is published before it signs, in seconds. Every server must know it by then,
/// and they reload the keys every [`KEYS_EVERY`](crate::maintenance::KEYS_EVERY).
const SHOWN: i64 = 10;

/// Verifies and issues tokens.
pub struct Tokens {
    keys: ArcSwap<KeyRing>,
    /// Where the key set is published.
    keys_url: String,
    caches: Caches,
    known: Mutex<HashMap<[u8; 32], Arc<VerifiedToken>>>,
}

struct Caches {
    accounts: Arc<ResourceCache>,
    pods: Arc<ResourceCache>,
    secrets: Arc<ResourceCache>,
    nodes: Arc<ResourceCache>,
    standbys: Arc<Derived<StandbyIndex>>,
}

/// A token with a verified signature.
struct VerifiedToken {
    /// The ID of the key that signed it.
    key: String,
    claims: Claims,
    user: Arc<User>,
    /// The revisions at which its account and its bound object were last checked.
    account_seen: AtomicU64,
    bound_seen: AtomicU64,
}

/// The fields of an object that token checks read.
#[derive(Deserialize)]
struct Live {
    metadata: LiveMeta,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LiveMeta {
    #[serde(default)]
    uid: String,
    #[serde(default)]
    deletion_timestamp: Option<Time>,
}

/// The fields read from a bootstrap token's Secret.
#[derive(Deserialize)]
struct Plain {
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    data: Option<BTreeMap<String, ByteString>>,
}

fn now() -> i64 {
    euston_clock::now().as_second()
}

impl Tokens {
    /// Loads the cluster's signing keys, or creates the first. `keys_url` is where the public keys
    /// are published.
    ///
    /// # Errors
    /// Store errors; 500 for an invalid key.
    pub(super) async fn start(
        table: &Table,
        storage: &Storage,
        keys_url: String,
        standbys: Arc<Derived<StandbyIndex>>,
    ) -> Result<Self> {
        if storage.all_kept(KEYS).await?.is_empty() {
            let make = || SigningKey::generate().map_err(ApiError::internal);
            storage.once(KEYS, make).await?;
        }
        let cache = |plural: &str| {
            let cache = table.row_of("", plural).map(|row| row.cache);
            cache.ok_or_else(|| ApiError::internal(format!("the kind {plural} is not registered")))
        };
        Ok(Tokens {
            keys: ArcSwap::new(Arc::new(keys(storage).await?)),
            keys_url,
            caches: Caches {
                accounts: cache("serviceaccounts")?,
                pods: cache("pods")?,
                secrets: cache("secrets")?,
                nodes: cache("nodes")?,
                standbys,
            },
            known: Mutex::default(),
        })
    }

    /// The public keys.
    pub fn key_set(&self) -> Value {
        self.keys.load().key_set()
    }

    /// Reloads the signing keys from the store.
    ///
    /// # Errors
    /// Store errors; 500 for an invalid key.
    pub async fn look(&self, storage: &Storage) -> Result<()> {
        let keys = keys(storage).await?;
        self.keys.store(Arc::new(keys));
        Ok(())
    }

    /// Adds a signing key that takes over after a short delay. Returns its public key.
    ///
    /// # Errors
    /// Store errors; 409 if another key was added in the same second.
    pub async fn add_key(&self, storage: &Storage) -> Result<Value> {
        let pkcs8 = SigningKey::generate().map_err(ApiError::internal)?;
        let public = SigningKey::open(&pkcs8)
            .map_err(ApiError::internal)?
            .public();
        let from = now() + SHOWN;
        if !storage.keep(&name_of(from), pkcs8).await? {
            let why = "another signing key was created within the same second";
            return Err(ApiError::conflict("", "keys", "", why));
        }
        self.look(storage).await?;
        Ok(public)
    }

    /// Removes a signing key, which invalidates the tokens that it signed.
    ///
    /// # Errors
    /// Store errors; 404 for an unknown key; 409 for the only active key.
    pub async fn remove_key(&self, storage: &Storage, id: &str) -> Result<()> {
        self.look(storage).await?;
        let keys = self.keys.load_full();
        let from = keys.find(id);
        let from = from.ok_or_else(|| ApiError::not_found("", "keys", id))?;
        if keys.signs_alone(id, now()) {
            let why = "no other signing key is active yet; create one and wait ten seconds";
            return Err(ApiError::conflict("", "keys", id, why));
        }
        storage.forget(&name_of(from)).await?;
        self.look(storage).await
    }

    /// The OpenID discovery document.
    pub fn discovery(&self) -> Value {
        key::discovery(ISSUER, &self.keys_url)
    }

    /// Authenticates a token for this API server's audience.
    ///
    /// # Errors
    /// The reason for rejection, for logs and reviews. The client sees only 401.
    pub fn user(&self, token: &str) -> std::result::Result<Arc<User>, String> {
        self.review(token, None).map(|(user, _)| user)
    }

    /// Authenticates a token. Returns its user and those of `audiences` for which it is valid. The
    /// default audience is this API server.
    ///
    /// # Errors
    /// The reason for rejection.
    pub fn review(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> std::result::Result<(Arc<User>, Vec<String>), String> {
        let own = [ISSUER.to_owned()];
        let wanted = audiences.unwrap_or(&own);
        if let Some(parts) = bootstrap::parts(token) {
            let user = self
                .bootstrap_user(parts)
                .ok_or("no such bootstrap token")?;
            // A bootstrap token names no audience, so it is valid only for this API server.
            let shared = wanted.contains(&own[0]).then(|| own.to_vec());
            return Ok((
                Arc::new(user),
                shared.ok_or("a bootstrap token is valid only for the API server's audience")?,
            ));
        }
        let known = self.known(token)?;
        let now = now();
        known.claims.check(ISSUER, now).map_err(|e| e.to_string())?;
        let shared = known
            .claims
            .audiences_of(wanted)
            .map_err(|e| e.to_string())?;
        self.caches.exists(&known, now)?;
        Ok((known.user.clone(), shared))
    }

    fn known(&self, token: &str) -> std::result::Result<Arc<VerifiedToken>, String> {
        let hash: [u8; 32] = blake3::hash(token.as_bytes()).into();
        let keys = self.keys.load();
        let known = self.known.lock().get(&hash).cloned();
        if let Some(known) = known.filter(|known| keys.find(&known.key).is_some()) {
            return Ok(known);
        }
        let (payload, key) = keys.verify(token).map_err(|e| e.to_string())?;
        let claims = Claims::read(&payload).map_err(|e| e.to_string())?;
        let known = Arc::new(VerifiedToken {
            key,
            user: Arc::new(user_of(&claims)),
            claims,
            account_seen: AtomicU64::new(0),
            bound_seen: AtomicU64::new(0),
        });
        let mut all = self.known.lock();
        if all.len() >= KNOWN_MAX {
            let now = now();
            all.retain(|_, known| known.claims.expires > now);
            if all.len() >= KNOWN_MAX {
                all.clear();
            }
        }
        all.insert(hash, known.clone());
        Ok(known)
    }

    fn bootstrap_user(&self, (id, secret): (&str, &str)) -> Option<User> {
        let name = format!("{}{id}", bootstrap::NAME_PREFIX);
        let key = ObjectKey::new(Some(bootstrap::NAMESPACE), &name);
        let entry = self.caches.secrets.get(&key)?;
        let live: Live = serde_json::from_slice(&entry.value).ok()?;
        if live.metadata.deletion_timestamp.is_some() {
            return None;
        }
        let plain: Plain = serde_json::from_slice(&entry.value).ok()?;
        let ended = |time: &str| {
            let end: jiff::Timestamp = time.parse().ok()?;
            Some(end <= euston_clock::now())
        };
        bootstrap::user(
            (id, secret),
            &plain.kind,
            &plain.data.unwrap_or_default(),
            ended,
        )
    }

    /// Issues a token for the service account `name`, and returns it with the expiry to report.
    /// `spec` must be defaulted.
    ///
    /// # Errors
    /// 404 for a missing account or bound object; 409 for a UID mismatch; 400 for a kind that
    /// tokens cannot be bound to.
    pub fn make(
        &self,
        namespace: &str,
        name: &str,
        spec: &TokenRequestSpec,
    ) -> Result<(String, Time)> {
        let account = self
            .caches
            .accounts
            .get(&ObjectKey::new(Some(namespace), name));
        let account = account.ok_or_else(|| ApiError::not_found("", "serviceaccounts", name))?;
        let account = Named {
            name: name.to_owned(),
            uid: live(&account)?.uid,
        };
        let bound = match &spec.bound_object_ref {
            Some(reference) => self.bound(namespace, name, reference)?,
            None => request::Bound::default(),
        };
        let id = uuid::Uuid::new_v4().to_string();
        let now = now();
        let (claims, until) = request::claims(spec, namespace, account, bound, id, now);
        let payload = serde_json::to_vec(&claims).map_err(ApiError::internal)?;
        let token = self.keys.load().sign(&payload, now);
        let token = token.map_err(ApiError::internal)?;
        let until = jiff::Timestamp::from_second(until).map_err(ApiError::internal)?;
        Ok((token, Time(until)))
    }

    fn bound(
        &self,
        namespace: &str,
        account: &str,
        reference: &BoundObjectReference,
    ) -> Result<request::Bound> {
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        let (kind, name) = (text(&reference.kind), text(&reference.name));
        let (cache, plural, place) = match (text(&reference.api_version).as_str(), kind.as_str()) {
            ("v1", "Pod") => (&self.caches.pods, "pods", Some(namespace)),
            ("v1", "Secret") => (&self.caches.secrets, "secrets", Some(namespace)),
            ("v1", "Node") => (&self.caches.nodes, "nodes", None),
            (version, kind) => {
                return Err(ApiError::bad_request(format!(
                    "cannot bind token to object of type {version}, Kind={kind}"
                )));
            }
        };
        let entry = cache
            .get(&ObjectKey::new(place, &name))
            .ok_or_else(|| ApiError::not_found("", plural, &name))?;
        let uid = live(&entry)?.uid;
        let wanted = text(&reference.uid);
        if !wanted.is_empty() && wanted != uid {
            return Err(ApiError::conflict(
                "",
                plural,
                &name,
                &format!(
                    "the UID in the bound object reference ({wanted}) does not match the UID in record. The object might have been deleted and then recreated"
                ),
            ));
        }
        let mut bound = request::Bound::default();
        let named = Named { name, uid };
        match plural {
            "secrets" => bound.secret = Some(named),
            "nodes" => bound.node = Some(named),
            _ => {
                let pod = Pod::from_json(&entry.value).map_err(ApiError::internal)?;
                let spec = pod.spec.unwrap_or_default();
                if spec.service_account_name.as_deref() != Some(account) {
                    return Err(ApiError::bad_request(format!(
                        "cannot bind token for serviceaccount {account:?} to pod running with different serviceaccount name."
                    )));
                }
                bound.node = spec.node_name.filter(|n| !n.is_empty()).map(|name| Named {
                    uid: self.node_uid(&name),
                    name,
                });
                bound.pod = Some(named);
            }
        }
        Ok(bound)
    }

    fn node_uid(&self, name: &str) -> String {
        let entry = self.caches.nodes.get(&ObjectKey::new(None, name));
        entry
            .and_then(|e| live(&e).ok())
            .map(|l| l.uid)
            .unwrap_or_default()
    }
}

/// Loads the signing keys from the store.
async fn keys(storage: &Storage) -> Result<KeyRing> {
    let mut keys = Vec::new();
    for (name, pkcs8) in storage.all_kept(KEYS).await? {
        let from = name.rsplit_once('/').map(|(_, from)| from.parse());
        let from = from.transpose().map_err(ApiError::internal)?;
        let key = SigningKey::open(&pkcs8).map_err(ApiError::internal)?;
        keys.push((from.unwrap_or_default(), key));
    }
    KeyRing::new(keys).map_err(ApiError::internal)
}

/// The storage name of the key that becomes active at `from`.
fn name_of(from: i64) -> String {
    match from {
        0 => KEYS.to_owned(),
        from => format!("{KEYS}/{from}"),
    }
}

fn live(entry: &Entry) -> Result<LiveMeta> {
    let live: Live = serde_json::from_slice(&entry.value).map_err(ApiError::internal)?;
    Ok(live.metadata)
}

fn user_of(claims: &Claims) -> User {
    let about = &claims.kubernetes;
    let account = &about.service_account;
    let mut user = User::service_account(&about.namespace, &account.name, &account.uid);
    let mut say = |name: &str, value: &str| {
        if !value.is_empty() {
            user.extra
                .insert(format!("{EXTRA}{name}"), vec![value.to_owned()]);
        }
    };
    if !claims.id.is_empty() {
        say("credential-id", &format!("JTI={}", claims.id));
    }
    for (kind, named) in [("pod", &about.pod), ("node", &about.node)] {
        if let Some(named) = named {
            say(&format!("{kind}-name"), &named.name);
            say(&format!("{kind}-uid"), &named.uid);
        }
    }
    user
}

impl Caches {
    /// Rejects a token whose account or bound object was deleted or replaced.
    fn exists(&self, known: &VerifiedToken, now: i64) -> std::result::Result<(), String> {
        let about = &known.claims.kubernetes;
        let place = Some(about.namespace.as_str());
        let account = (&about.service_account, place, "service account");
        unchanged(&self.accounts, account, &known.account_seen, now)?;
        let (cache, named, place, what) = match (&about.pod, &about.secret, &about.node) {
            (Some(pod), ..) => (&self.pods, pod, place, "pod"),
            (None, Some(secret), _) => (&self.secrets, secret, place, "secret"),
            (None, None, Some(node)) => (&self.nodes, node, None, "node"),
            (None, None, None) => return Ok(()),
        };
        let bound = unchanged(cache, (named, place, what), &known.bound_seen, now);
        bound.or_else(|gone| match (&about.pod, &about.node) {
            // The token of a warm standby lasts as long as its grant and its node.
            (Some(pod), Some(node))
                if self.standbys.now().0.has_pod(&about.namespace, &pod.uid) =>
            {
                unchanged(&self.nodes, (node, None, "node"), &AtomicU64::new(0), now)
            }
            _ => Err(gone),
        })
    }
}

fn unchanged(
    cache: &ResourceCache,
    (named, namespace, what): (&Named, Option<&str>, &str),
    seen: &AtomicU64,
    now: i64,
) -> std::result::Result<(), String> {
    let gone = || format!("the {what} {:?} of the token has been deleted", named.name);
    let entry = cache
        .get(&ObjectKey::new(namespace, &named.name))
        .ok_or_else(gone)?;
    if entry.revision == seen.load(Ordering::Relaxed) {
        return Ok(());
    }
    let live = live(&entry).map_err(|e| e.to_string())?;
    if live.uid != named.uid {
        return Err(gone());
    }
    match live.deletion_timestamp {
        Some(end) if end.0.as_second() + FAREWELL < now => Err(gone()),
        Some(_) => Ok(()),
        None => {
            seen.store(entry.revision, Ordering::Relaxed);
            Ok(())
        }
    }
}
