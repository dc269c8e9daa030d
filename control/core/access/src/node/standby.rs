//! The standby grants of all Deployments; see [`euston_api::standby`].

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use euston_api::standby::Grant;
use euston_data::names::{Bindings, application_of};

/// A grant with more rights is ignored.
const RIGHTS_MAX: usize = 1_024;

/// One thing that a grant allows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Right {
    /// `NAMESPACE/UID`
    Token(Box<str>),
    /// `NAMESPACE/BUCKET/NODE`
    Bucket(Box<str>),
    /// `NAMESPACE/DATABASE/NODE`
    Database(Box<str>),
    /// `NAMESPACE/APPLICATION/NODE`
    Application(Box<str>),
}

impl Right {
    fn token(namespace: &str, uid: &str) -> Self {
        Self::Token(format!("{namespace}/{uid}").into())
    }

    fn bucket(namespace: &str, bucket: &str, node: &str) -> Self {
        Self::Bucket(format!("{namespace}/{bucket}/{node}").into())
    }

    fn database(namespace: &str, database: &str, node: &str) -> Self {
        Self::Database(format!("{namespace}/{database}/{node}").into())
    }

    fn application(namespace: &str, application: &str, node: &str) -> Self {
        Self::Application(format!("{namespace}/{application}/{node}").into())
    }
}

/// What warm standbys may use.
#[derive(Debug, Default)]
pub struct Standbys {
    /// By `NAMESPACE/NAME` of the Deployment.
    grants: HashMap<Box<str>, Box<[Right]>>,
    /// The number of grants that contain each.
    rights: HashMap<Right, usize>,
}

impl Standbys {
    /// Replaces the grant of a Deployment that has no replicated data.
    pub fn set(&mut self, namespace: &str, name: &str, grant: Option<&Grant>) {
        self.set_with_data(namespace, name, grant, None);
    }

    /// Replaces the grant of a Deployment. `data` is that of its pod template.
    pub fn set_with_data(
        &mut self,
        namespace: &str,
        name: &str,
        grant: Option<&Grant>,
        data: Option<&Bindings>,
    ) {
        let key = format!("{namespace}/{name}");
        for right in self.grants.remove(key.as_str()).unwrap_or_default() {
            if let Entry::Occupied(mut count) = self.rights.entry(right) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
        let Some(grant) = grant else { return };
        let mut rights = Vec::new();
        for pod in &grant.pods {
            rights.push(Right::token(namespace, &pod.uid));
            let buckets = grant.buckets.iter();
            rights.extend(buckets.map(|bucket| Right::bucket(namespace, bucket, &pod.node)));
            if let Some(data) = data {
                rights.push(Right::application(namespace, data.application(), &pod.node));
                let shared = data.shared();
                rights.extend(shared.map(|name| Right::database(namespace, name, &pod.node)));
            }
            // The annotation is not validated, and pods times buckets could be large.
            if rights.len() > RIGHTS_MAX {
                return;
            }
        }
        for right in &rights {
            *self.rights.entry(right.clone()).or_default() += 1;
        }
        self.grants.insert(key.into(), rights.into());
    }

    /// Whether the tokens of this pod outlive it.
    pub fn has_pod(&self, namespace: &str, uid: &str) -> bool {
        self.rights.contains_key(&Right::token(namespace, uid))
    }

    /// Whether a standby on the node may use the bucket.
    pub fn has_bucket(&self, node: &str, namespace: &str, bucket: &str) -> bool {
        self.rights
            .contains_key(&Right::bucket(namespace, bucket, node))
    }

    /// Whether a standby on the node may use the database.
    pub fn has_database(&self, node: &str, namespace: &str, database: &str) -> bool {
        let has = |right| self.rights.contains_key(&right);
        has(Right::database(namespace, database, node))
            || application_of(database)
                .is_some_and(|name| has(Right::application(namespace, name, node)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_lasts_while_a_grant_in_its_namespace_names_it() {
        let grant = |uid: &str| {
            Grant::parse(&format!(
                r#"{{"pods":[{{"uid":"{uid}","node":"n1","ip":""}}],"buckets":["cart"]}}"#
            ))
        };
        let mut standbys = Standbys::default();
        standbys.set("shop", "web", Some(&grant("u1")));
        standbys.set("shop", "api", Some(&grant("u2")));
        assert!(standbys.has_pod("shop", "u1") && !standbys.has_pod("bank", "u1"));
        for (node, namespace, bucket) in [
            ("n2", "shop", "cart"),
            ("n1", "bank", "cart"),
            ("n1", "shop", "keys"),
        ] {
            assert!(!standbys.has_bucket(node, namespace, bucket));
        }
        standbys.set("shop", "web", Some(&Grant::parse("invalid")));
        assert!(!standbys.has_pod("shop", "u1") && standbys.has_bucket("n1", "shop", "cart"));
        standbys.set("shop", "api", None);
        assert!(standbys.rights.is_empty());
    }
}
