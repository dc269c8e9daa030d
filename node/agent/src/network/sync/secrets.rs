//! The certificates and passwords of the gateway. Their Secrets are followed, so that a change is in use at once.

use crate::configs::{ConfigKey, ConfigKind, Configs, Watched};
use ahash::{AHashMap, AHashSet};
use euston_api::gateway::{Precedence, Reservations};
use euston_gateway::api::SecretName;
use euston_gateway::model::Socket;
use euston_network::internal::PasswordSlot;
use euston_network::{CertificateSlot, Certificates, Routes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Of a burst of missing Secrets, only the last are logged.
const LOGGED_MAX: usize = 100;

/// What an object asks of the certificates of one socket.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Claim {
    /// The hosts that its namespace can own.
    pub(super) hosts: BTreeSet<String>,
    /// Secrets and the hosts that each is for, the preferred first.
    pub(super) certificates: Vec<(SecretName, Vec<String>)>,
}

/// What an Ingress, a Gateway or a route needs.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Needs {
    /// In seconds.
    pub(super) created: i64,
    pub(super) claims: BTreeMap<Socket, Claim>,
    /// A Secret in its namespace.
    pub(super) passwords: Option<Arc<str>>,
}

/// The kind, namespace and name of an object.
pub(super) type User = (&'static str, Arc<str>, Arc<str>);

struct Source {
    watched: Arc<Watched>,
    /// Each is present once the Secret has been used that way.
    certificate: Option<CertificateSlot>,
    passwords: Option<PasswordSlot>,
    /// The references to it.
    users: usize,
}

/// Keeps the gateway's certificates and passwords current.
pub(super) struct SecretSync {
    configs: Arc<Configs>,
    routes: Arc<Routes>,
    standard: Arc<Certificates>,
    /// Those of the other sockets.
    others: BTreeMap<Socket, Arc<Certificates>>,
    needs: AHashMap<User, Needs>,
    secrets: AHashMap<ConfigKey, Source>,
    /// Those that have not been read yet.
    unread: AHashSet<ConfigKey>,
}

fn secret((namespace, name): &SecretName) -> ConfigKey {
    ConfigKey::new(ConfigKind::Secret, namespace, name)
}

impl Needs {
    fn secrets(&self, namespace: &Arc<str>) -> Vec<ConfigKey> {
        let certificates = self.claims.values().flat_map(|claim| &claim.certificates);
        let passwords = self
            .passwords
            .iter()
            .map(|name| secret(&(namespace.clone(), name.clone())));
        certificates
            .map(|(name, _)| secret(name))
            .chain(passwords)
            .collect()
    }
}

impl SecretSync {
    pub(super) fn new(
        configs: Arc<Configs>,
        routes: Arc<Routes>,
        standard: Arc<Certificates>,
    ) -> Self {
        Self {
            configs,
            routes,
            standard,
            others: BTreeMap::new(),
            needs: AHashMap::new(),
            secrets: AHashMap::new(),
            unread: AHashSet::new(),
        }
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.unread.is_empty()
    }

    pub(super) fn reserve(&self, reservations: &Arc<Reservations>) {
        let all = self.others.values().chain([&self.standard]);
        all.for_each(|certificates| certificates.reserve(reservations.clone()));
    }

    /// The certificates of a socket.
    pub(super) fn certificates(&mut self, socket: Socket) -> Arc<Certificates> {
        if socket.is_standard() {
            return self.standard.clone();
        }
        let entry = self.others.entry(socket);
        entry
            .or_insert_with(|| Arc::new(self.standard.sibling()))
            .clone()
    }

    /// Forgets the certificates of all other sockets.
    pub(super) fn keep(&mut self, sockets: &BTreeSet<Socket>) {
        self.others.retain(|socket, _| sockets.contains(socket));
    }

    /// Applies the change of an object. A certificate that both versions have is served throughout.
    pub(super) fn replace(&mut self, user: User, new: Option<Needs>) {
        let (old, new) = (
            self.needs.remove(&user).unwrap_or_default(),
            new.unwrap_or_default(),
        );
        if old != new {
            self.change(&user, &old, &new);
        }
        if !new.claims.is_empty() || new.passwords.is_some() {
            self.needs.insert(user, new);
        }
    }

    fn change(&mut self, (kind, namespace, name): &User, old: &Needs, new: &Needs) {
        let precedence = Precedence {
            created: new.created,
            namespace: namespace.clone(),
            name: format!("{name} {kind}").into(),
        };
        if let Some(name) = &new.passwords {
            let slot = self.routes.passwords(namespace, name);
            self.acquire(&secret(&(namespace.clone(), name.clone())), |source| {
                source.passwords.replace(slot).is_none()
            });
        }
        let none = Claim::default();
        for socket in BTreeSet::from_iter(old.claims.keys().chain(new.claims.keys())) {
            let (claim, mut slots) = (new.claims.get(socket).unwrap_or(&none), Vec::new());
            for (name, hosts) in &claim.certificates {
                self.acquire(&secret(name), |source| {
                    let is_new = source.certificate.is_none();
                    let slot = source.certificate.get_or_insert_default();
                    slots.extend(hosts.iter().map(|host| (host.as_str(), slot.clone())));
                    is_new
                });
            }
            let hosts = claim.hosts.iter().map(String::as_str).collect();
            // A route that was deleted with its Gateway must not bring the table of a closed socket back.
            if socket.is_standard()
                || self.others.contains_key(socket)
                || new.claims.contains_key(socket)
            {
                self.certificates(*socket)
                    .claim(precedence.clone(), hosts, slots);
            }
        }
        old.secrets(namespace)
            .iter()
            .for_each(|key| self.release(key));
    }

    /// `take` returns whether it has added a slot.
    fn acquire(&mut self, key: &ConfigKey, take: impl FnOnce(&mut Source) -> bool) {
        let source = self.secrets.entry(key.clone()).or_insert_with(|| Source {
            watched: self.configs.watch(key),
            certificate: None,
            passwords: None,
            users: 0,
        });
        source.users += 1;
        if take(source) {
            self.unread.insert(key.clone());
            self.load(key);
        }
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

    /// Applies the change of a Secret.
    pub(super) fn load(&mut self, key: &ConfigKey) {
        let Some(source) = self.secrets.get(key) else {
            return;
        };
        let Some(found) = source.watched.last_known() else {
            return;
        };
        self.unread.remove(key);
        if let Some(slot) = &source.passwords {
            slot.set(
                found
                    .as_ref()
                    .map(|data| data.iter().map(|(name, bytes)| (&**name, &bytes[..]))),
            );
        }
        let pem = found.as_ref().map(|data| {
            let part = |name| data.get(name).map_or(&[][..], |bytes| &bytes[..]);
            (part("tls.crt"), part("tls.key"))
        });
        if let Some(Err(error)) = source.certificate.as_ref().map(|slot| slot.set(pem)) {
            tracing::warn!(secret = %key, %error, "a certificate cannot be used");
        } else if found.is_none() && self.unread.len() < LOGGED_MAX {
            tracing::warn!(secret = %key, "a Secret of the gateway does not exist");
        }
    }
}
