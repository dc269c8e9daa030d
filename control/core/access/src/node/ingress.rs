//! Tracks the TLS Secrets of the Ingresses that the nodes' gateways serve, so that nodes can read
//! those and no others.

use std::collections::{HashMap, HashSet};

use euston_api::ingress;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

/// An Ingress's class and TLS Secrets.
#[derive(Debug)]
struct Named {
    class: Option<String>,
    secrets: Vec<String>,
}

/// Ingresses, and the classes that nodes serve.
#[derive(Debug, Default)]
pub struct Certificates {
    ours: HashSet<String>,
    /// By namespace, then name.
    ingresses: HashMap<String, HashMap<String, Named>>,
    /// The Ingresses that name a Secret: by namespace, then Secret.
    by_secret: HashMap<String, HashMap<String, HashSet<String>>>,
}

impl Certificates {
    /// Adds or updates a class. `None` removes it.
    pub fn set_class(&mut self, name: &str, class: Option<&IngressClass>) {
        if class.is_some_and(ingress::is_ours) {
            self.ours.insert(name.to_owned());
        } else {
            self.ours.remove(name);
        }
    }

    /// Adds or updates an Ingress. `None` removes it.
    pub fn set_ingress(&mut self, namespace: &str, name: &str, ingress: Option<&Ingress>) {
        let there = self.ingresses.entry(namespace.to_owned()).or_default();
        let by_secret = self.by_secret.entry(namespace.to_owned()).or_default();
        for secret in there.remove(name).into_iter().flat_map(|old| old.secrets) {
            if let Some(names) = by_secret.get_mut(&secret) {
                names.remove(name);
                if names.is_empty() {
                    by_secret.remove(&secret);
                }
            }
        }
        if let Some(ingress) = ingress {
            let secrets: Vec<String> = ingress::secrets_of(ingress).map(str::to_owned).collect();
            for secret in &secrets {
                let names = by_secret.entry(secret.clone()).or_default();
                names.insert(name.to_owned());
            }
            let class = ingress::class_of(ingress).map(str::to_owned);
            there.insert(name.to_owned(), Named { class, secrets });
        }
        if there.is_empty() {
            self.ingresses.remove(namespace);
        }
        if by_secret.is_empty() {
            self.by_secret.remove(namespace);
        }
    }

    /// Whether an Ingress that the nodes serve takes its certificate from this Secret.
    pub fn need(&self, namespace: &str, secret: &str) -> bool {
        let names = self
            .by_secret
            .get(namespace)
            .and_then(|all| all.get(secret));
        let there = self.ingresses.get(namespace);
        let mut classes = names.into_iter().flatten().filter_map(|name| {
            let ingress = there?.get(name)?;
            ingress.class.as_ref()
        });
        classes.any(|class| self.ours.contains(class))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_secrets_of_ingresses_that_are_served_are_needed() {
        let ingress = |class: &str, secrets: &[&str]| -> Ingress {
            let tls = secrets.iter().map(|name| json!({"secretName": name}));
            let tls: Vec<_> = tls.collect();
            serde_json::from_value(json!({"spec": {"ingressClassName": class, "tls": tls}}))
                .unwrap()
        };
        let class = |controller: &str| -> IngressClass {
            serde_json::from_value(json!({"spec": {"controller": controller}})).unwrap()
        };
        let mut all = Certificates::default();
        all.set_ingress("shop", "a", Some(&ingress("euston", &["cert", "more"])));
        all.set_ingress("shop", "b", Some(&ingress("nginx", &["theirs", "cert"])));
        assert!(!all.need("shop", "cert"), "the class is not known yet");
        all.set_class("euston", Some(&class(ingress::CONTROLLER)));
        all.set_class("nginx", Some(&class("k8s.io/ingress-nginx")));
        for (namespace, secret, expect) in [
            ("shop", "cert", true),
            ("shop", "more", true),
            ("shop", "theirs", false),
            ("shop", "other", false),
            ("lab", "cert", false),
        ] {
            assert_eq!(all.need(namespace, secret), expect, "{namespace}/{secret}");
        }
        all.set_ingress("shop", "a", Some(&ingress("euston", &["more"])));
        assert!(!all.need("shop", "cert") && all.need("shop", "more"));
        all.set_class("euston", None);
        assert!(!all.need("shop", "more"));
        all.set_ingress("shop", "a", None);
        all.set_ingress("shop", "b", None);
        assert!(all.ingresses.is_empty() && all.by_secret.is_empty());
    }
}
