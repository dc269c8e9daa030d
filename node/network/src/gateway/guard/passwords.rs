//! HTTP basic authentication (RFC 7617).

use super::hashes::{fingerprint, is_slow, verify};
use crate::body::{Body, plain, shed};
use crate::traffic::RouteFault;
use ahash::AHashMap;
use arc_swap::ArcSwapOption;
use base64::prelude::{BASE64_STANDARD, Engine};
use euston_gateway::passwords::{Hash, Passwords};
use euston_gateway::policy::BasicAuth;
use euston_shares::{Pool, Tenant};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tokio::sync::Mutex as Turn;

/// Passwords that wait for a slow hash on a node. Beyond its share, a namespace's requests get 503.
const WAITING_MAX: usize = 64;
/// The cost of the MD5 scheme grows with a password's length.
const CREDENTIALS_BYTES_MAX: usize = 1024;

/// The namespace and name of a Secret.
type Name = (Arc<str>, Arc<str>);
/// Whether the Secret is read as a map, and the user's name.
type User = (bool, Vec<u8>);

/// One version of a Secret.
struct Users {
    /// As a file, and as a map.
    passwords: [Passwords; 2],
    /// The fingerprint of each user's last right password, which needs no slow hash again.
    verified: Mutex<AHashMap<User, Vec<u8>>>,
}

/// The users of one Secret.
#[doc(hidden)]
#[derive(Clone)]
pub struct PasswordSlot(Arc<ArcSwapOption<Users>>);

impl PasswordSlot {
    /// Replaces the Secret's entries; `None` if it does not exist.
    pub fn set<'a>(&self, entries: Option<impl Iterator<Item = (&'a str, &'a [u8])>>) {
        self.0.store(entries.map(Vec::from_iter).map(|entries| {
            Arc::new(Users {
                passwords: [false, true]
                    .map(|is_map| Passwords::read(entries.iter().copied(), is_map)),
                verified: Mutex::default(),
            })
        }));
    }
}

/// The slots that are in use, by namespace and name.
#[derive(Default)]
pub(in crate::gateway) struct PasswordSlots(Mutex<AHashMap<Name, Weak<ArcSwapOption<Users>>>>);

impl PasswordSlots {
    pub(in crate::gateway) fn slot(&self, namespace: &Arc<str>, secret: &Arc<str>) -> PasswordSlot {
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, slot| slot.strong_count() > 0);
        }
        let known = all.entry((namespace.clone(), secret.clone())).or_default();
        let slot = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&slot);
        PasswordSlot(slot)
    }

    fn users(&self, name: &Name) -> Option<Arc<Users>> {
        self.0.lock().get(name)?.upgrade()?.load_full()
    }
}

/// Runs one slow hash at a time, so that guessing passwords takes at most one core.
pub(in crate::gateway) struct Checks {
    waiting: Pool,
    turn: Arc<Turn<()>>,
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            waiting: Pool::new(WAITING_MAX),
            turn: Arc::default(),
        }
    }
}

/// The user and the password.
fn credentials(headers: &HeaderMap) -> Option<(Vec<u8>, Vec<u8>)> {
    let value = headers
        .get(header::AUTHORIZATION)
        .filter(|value| value.len() <= CREDENTIALS_BYTES_MAX)?;
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    let mut user = BASE64_STANDARD
        .decode(token.trim())
        .ok()
        .filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let password = user.split_off(user.iter().position(|byte| *byte == b':')? + 1);
    user.pop();
    Some((user, password))
}

fn challenge(auth: &BasicAuth) -> Response<Body> {
    let mut response = plain(
        StatusCode::UNAUTHORIZED,
        "a user name and a password are required",
    );
    let value = HeaderValue::try_from(format!("Basic realm=\"{}\", charset=\"UTF-8\"", auth.realm));
    response
        .headers_mut()
        .extend(value.map(|value| (header::WWW_AUTHENTICATE, value)));
    response
}

impl Checks {
    /// The error is the response to send instead.
    pub(in crate::gateway) async fn check(
        &self,
        slots: &PasswordSlots,
        (namespace, auth): (&Arc<str>, &BasicAuth),
        headers: &HeaderMap,
    ) -> Result<(), Response<Body>> {
        let Some(users) = slots.users(&(namespace.clone(), auth.secret.clone())) else {
            return Err(RouteFault::Closed.mark(plain(
                StatusCode::FORBIDDEN,
                "the gateway cannot read the route's passwords",
            )));
        };
        let (user, password) = credentials(headers).ok_or_else(|| challenge(auth))?;
        let known = users.passwords[usize::from(auth.is_map)].users.get(&user);
        let (hash, key) = (known.ok_or_else(|| challenge(auth))?, (auth.is_map, user));
        let given = fingerprint(&password);
        let is_verified = || users.verified.lock().get(&key) == Some(&given);
        if is_verified() {
            return Ok(());
        }
        let is_right = match is_slow(hash) {
            true => {
                self.verify_slowly(namespace, hash.clone(), password, is_verified)
                    .await
            }
            false => Some(verify(hash, &password)),
        };
        match is_right {
            Some(true) => drop(users.verified.lock().insert(key, given)),
            Some(false) => return Err(challenge(auth)),
            None => return Err(shed("too many passwords are being checked")),
        }
        Ok(())
    }

    /// A request with the same password may succeed meanwhile, which `is_verified` tells.
    async fn verify_slowly(
        &self,
        namespace: &Arc<str>,
        hash: Hash,
        password: Vec<u8>,
        is_verified: impl Fn() -> bool,
    ) -> Option<bool> {
        let _permit = self
            .waiting
            .try_acquire(&Tenant::namespace(namespace.clone()), 1)?;
        let turn = self.turn.clone().lock_owned().await;
        if is_verified() {
            return Some(true);
        }
        // The turn lasts until the hash is done, even if the client leaves.
        let hashing = tokio::task::spawn_blocking(move || (verify(&hash, &password), turn));
        hashing.await.ok().map(|(is_right, _)| is_right)
    }
}
