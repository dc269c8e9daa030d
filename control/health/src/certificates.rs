//! Parses the certificates of Ingresses.

use std::collections::HashMap;
use std::hash::BuildHasher;

use euston_tls::{Certificate, ClientAuth, Identity};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;

/// A certificate that matches its key.
#[derive(Clone, Debug)]
pub(crate) struct Usable {
    pub(crate) not_before: Timestamp,
    pub(crate) not_after: Timestamp,
}

/// The error completes "the Secret NAME ...".
pub(crate) type Parsed = Result<Usable, &'static str>;

/// The results of the last survey, by a hash of the Secret. Checking a key costs more than all else about an application.
#[derive(Default)]
pub(crate) struct Cache {
    hasher: std::hash::RandomState,
    previous: HashMap<u64, Parsed>,
    current: HashMap<u64, Parsed>,
}

impl Cache {
    pub(crate) fn parse(&mut self, secret: &[u8]) -> Parsed {
        let key = self.hasher.hash_one(secret);
        let parsed = || self.previous.remove(&key).unwrap_or_else(|| parse(secret));
        self.current.entry(key).or_insert_with(parsed).clone()
    }

    pub(crate) fn end_survey(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

fn parse(secret: &[u8]) -> Parsed {
    const UNREADABLE: &str = "has no certificate in tls.crt";
    let secret: Secret = euston_json::from_slice(secret).or(Err(UNREADABLE))?;
    let mut data = secret.data.unwrap_or_default();
    let [cert_pem, key_pem] = ["tls.crt", "tls.key"]
        .map(|key| String::from_utf8_lossy(&data.remove(key).unwrap_or_default().0).into_owned());
    let certificate = Certificate::parse(&cert_pem).or(Err(UNREADABLE))?;
    let identity = Identity { cert_pem, key_pem };
    euston_tls::server_config(&identity.cert_pem, &identity, ClientAuth::Optional)
        .or(Err("has no usable key for its certificate in tls.key"))?;
    let [not_before, not_after] = [certificate.not_before, certificate.not_after]
        .map(|time| time.try_into().unwrap_or(Timestamp::MAX));
    Ok(Usable {
        not_before,
        not_after,
    })
}
