//! A cluster's signing keys. The newest active key signs, and all of them verify.

use serde_json::{Value, json};

use super::key::{KeyError, Malformed, SigningKey};

/// The keys, each with its activation time in Unix seconds.
#[derive(Debug)]
pub struct KeyRing(Vec<(i64, SigningKey)>);

impl KeyRing {
    /// Creates a ring from `keys` in any order.
    ///
    /// # Errors
    /// If `keys` is empty.
    pub fn new(mut keys: Vec<(i64, SigningKey)>) -> Result<Self, KeyError> {
        if keys.is_empty() {
            return Err(KeyError::none());
        }
        keys.sort_by_key(|(from, _)| *from);
        Ok(KeyRing(keys))
    }

    /// Signs a JSON object with the newest key that is active at `now`.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn sign(&self, payload: &[u8], now: i64) -> Result<String, KeyError> {
        let ripe = self.0.iter().rfind(|(from, _)| *from <= now);
        let (_, key) = ripe.unwrap_or(&self.0[0]);
        key.sign(payload)
    }

    /// The payload of a token that one of them signed, and the id of that key.
    ///
    /// # Errors
    /// If none did.
    pub fn verify(&self, token: &str) -> Result<(Vec<u8>, String), Malformed> {
        for (_, key) in &self.0 {
            match key.verify(token) {
                // Not signed by this key. Try the next one.
                Err(Malformed::Signature) => {}
                verified => return verified.map(|payload| (payload, key.id().to_owned())),
            }
        }
        Err(Malformed::Signature)
    }

    /// The activation time of the key with this ID, if it exists.
    pub fn find(&self, id: &str) -> Option<i64> {
        let found = self.0.iter().find(|(_, key)| key.id() == id);
        found.map(|(from, _)| *from)
    }

    /// Whether no key other than this one is active at `now`.
    pub fn signs_alone(&self, id: &str, now: i64) -> bool {
        let mut others = self.0.iter().filter(|(_, key)| key.id() != id);
        others.all(|(from, _)| *from > now)
    }

    /// The public keys as a JSON Web Key Set (RFC 7517).
    pub fn key_set(&self) -> Value {
        let keys: Vec<Value> = self.0.iter().map(|(_, key)| key.public()).collect();
        json!({ "keys": keys })
    }
}

#[cfg(test)]
mod tests {
    use super::super::key::tests::key;
    use super::*;

    #[test]
    fn the_newest_key_signs_once_its_time_has_come_and_all_are_believed() {
        let (old, new) = (key(), key());
        let ids = [old.id().to_owned(), new.id().to_owned()];
        let ring = KeyRing::new(vec![(100, new), (0, old)]).unwrap();
        for (now, signs) in [(-1, 0), (50, 0), (100, 1), (200, 1)] {
            let token = ring.sign(b"{}", now).unwrap();
            let verified = ring.verify(&token).unwrap();
            assert_eq!(verified, (b"{}".to_vec(), ids[signs].clone()), "{now}");
        }
        assert_eq!(
            ring.verify(&key().sign(b"{}").unwrap()),
            Err(Malformed::Signature)
        );
        assert_eq!(ring.verify("a"), Err(Malformed::NoToken));
        assert_eq!((ring.find(&ids[1]), ring.find("x")), (Some(100), None));
        assert_eq!(ring.key_set()["keys"][1]["kid"], ids[1]);
        for (id, now, alone) in [(0, 50, true), (0, 100, false), (1, 50, false)] {
            assert_eq!(ring.signs_alone(&ids[id], now), alone, "{id} {now}");
        }
        assert!(KeyRing::new(Vec::new()).is_err());
    }
}
