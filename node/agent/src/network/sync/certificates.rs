//! The certificates of Ingresses. Their Secrets are followed, so that a renewed certificate is in use at once.

use crate::configs::{ConfigKey, ConfigKind, Configs, Watched};
use ahash::{AHashMap, AHashSet};
use euston_api::gateway::{Precedence, claimed_hosts};
use euston_client::ObjectKey;
use euston_network::{CertificateSlot, Certificates};
use k8s_openapi::api::networking::v1::Ingress;
use std::sync::Arc;

/// The entries without hosts that count in one Ingress. Each repeats all its hosts, and only the first usable one is served.
const WITHOUT_HOSTS_MAX: usize = 4;
/// Of a burst of missing Secrets, only the last are logged.
const LOGGED_MAX: usize = 100;

/// A Secret, and the hosts that it is for.
type TlsSecrets = Vec<(String, Vec<String>)>;

/// What an Ingress asks for. An entry without hosts is for all that the rules name.
fn wanted(ingress: &Ingress) -> TlsSecrets {
    let Some(spec) = &ingress.spec else {
        return Vec::new();
    };
    let rules = spec.rules.iter().flatten();
    let of_rules: Vec<String> = rules.filter_map(|rule| rule.host.clone()).collect();
    let mut of_rules = std::iter::repeat_n(of_rules, WITHOUT_HOSTS_MAX);
    let tls = spec.tls.iter().flatten();
    tls.filter_map(|tls| {
        let secret = tls.secret_name.clone().filter(|name| !name.is_empty())?;
        let hosts = tls.hosts.clone().filter(|hosts| !hosts.is_empty());
        Some((secret, hosts.or_else(|| of_rules.next())?))
    })
    .collect()
}

struct Source {
    watched: Arc<Watched>,
    slot: CertificateSlot,
    /// The entries of `spec.tls` that name it.
    users: usize,
}

/// Keeps the gateway's certificates current.
pub(super) struct CertificateSync {
    configs: Arc<Configs>,
    certificates: Arc<Certificates>,
    secrets: AHashMap<ConfigKey, Source>,
    /// Those that have not been read yet.
    unread: AHashSet<ConfigKey>,
}

impl CertificateSync {
    pub(super) fn new(configs: Arc<Configs>, certificates: Arc<Certificates>) -> Self {
        Self {
            configs,
            certificates,
            secrets: AHashMap::new(),
            unread: AHashSet::new(),
        }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.unread.is_empty()
    }

    /// Applies the change of an Ingress. A certificate that both versions have is served throughout.
    pub(super) fn replace(
        &mut self,
        key: &ObjectKey,
        old: Option<&Ingress>,
        new: Option<&Ingress>,
    ) {
        let secret = |name: &str| ConfigKey {
            kind: ConfigKind::Secret,
            namespace: key.namespace.clone(),
            name: name.into(),
        };
        let Some(latest) = new.or(old) else { return };
        let (entries, mut slots) = (new.map(wanted).unwrap_or_default(), Vec::new());
        for (name, hosts) in &entries {
            let slot = self.acquire(&secret(name));
            slots.extend(hosts.iter().map(|host| (host.as_str(), slot.clone())));
        }
        self.certificates.claim(
            Precedence::of(latest),
            new.map(claimed_hosts).unwrap_or_default(),
            slots,
        );
        for (name, _) in old.map(wanted).unwrap_or_default() {
            self.release(&secret(&name));
        }
    }

    fn acquire(&mut self, key: &ConfigKey) -> CertificateSlot {
        let (watched, slot) = (self.configs.watch(key), CertificateSlot::default());
        if let Some(source) = self.secrets.get_mut(key) {
            source.users += 1;
            return source.slot.clone();
        }
        self.secrets.insert(
            key.clone(),
            Source {
                watched,
                slot: slot.clone(),
                users: 1,
            },
        );
        self.unread.insert(key.clone());
        self.load(key);
        slot
    }

    fn release(&mut self, key: &ConfigKey) {
        let Some(source) = self.secrets.get_mut(key) else {
            return;
        };
        source.users -= 1;
        if source.users == 0 {
            self.secrets.remove(key);
            self.unread.remove(key);
        }
    }

    /// Applies the change of an object.
    pub(super) fn load(&mut self, key: &ConfigKey) {
        let Some(source) = self.secrets.get(key) else {
            return;
        };
        let Some(found) = source.watched.last_known() else {
            return;
        };
        self.unread.remove(key);
        let pem = found.as_ref().map(|data| {
            let part = |name| data.get(name).map_or(&[][..], |bytes| &bytes[..]);
            (part("tls.crt"), part("tls.key"))
        });
        if let Err(error) = source.slot.set(pem) {
            tracing::warn!(secret = %key, %error, "a certificate cannot be used");
        } else if found.is_none() && self.unread.len() < LOGGED_MAX {
            tracing::warn!(secret = %key, "a certificate's Secret does not exist");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_entry_without_hosts_is_for_those_of_the_rules() {
        let ingress: Ingress = serde_json::from_value(json!({"spec": {
            "rules": [{"host": "a.example"}, {}, {"host": "b.example"}],
            "tls": [{"secretName": "one", "hosts": ["x.example"]}, {"hosts": ["y.example"]}, {"secretName": "two"}],
        }}))
        .unwrap();
        let list = |hosts: &[&str]| hosts.iter().map(|host| (*host).to_owned()).collect();
        let expect: TlsSecrets = vec![
            ("one".to_owned(), list(&["x.example"])),
            ("two".to_owned(), list(&["a.example", "b.example"])),
        ];
        assert_eq!(wanted(&ingress), expect);
    }
}
