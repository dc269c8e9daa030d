//! The key and the entries of a ConfigMap or Secret.

use bytes::Bytes;
use euston_client::Api;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The two kinds of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ConfigKind {
    ConfigMap,
    Secret,
}

/// Which object.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ConfigKey {
    pub(crate) kind: ConfigKind,
    pub(crate) namespace: Arc<str>,
    pub(crate) name: Arc<str>,
}

impl ConfigKey {
    pub(crate) fn new(kind: ConfigKind, namespace: &str, name: &str) -> Self {
        Self {
            kind,
            namespace: namespace.into(),
            name: name.into(),
        }
    }
}

impl fmt::Display for ConfigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ConfigKind::ConfigMap => "configmap",
            ConfigKind::Secret => "secret",
        };
        write!(f, "{kind} \"{}/{}\"", self.namespace, self.name)
    }
}

/// The entries of an object. It has no `Debug` output of its values, so that no log can have them.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct ConfigData(BTreeMap<String, Bytes>);

impl fmt::Debug for ConfigData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl ConfigData {
    pub(crate) fn of(entries: impl IntoIterator<Item = (String, Bytes)>) -> Self {
        Self(entries.into_iter().collect())
    }

    fn of_map(map: &ConfigMap) -> Self {
        let text = map.data.iter().flatten();
        let text = text.map(|(key, value)| (key.clone(), Bytes::copy_from_slice(value.as_bytes())));
        let binary = map.binary_data.iter().flatten();
        let binary = binary.map(|(key, value)| (key.clone(), Bytes::copy_from_slice(&value.0)));
        Self::of(text.chain(binary))
    }

    fn of_secret(secret: &Secret) -> Self {
        let entries = secret.data.iter().flatten();
        Self::of(entries.map(|(key, value)| (key.clone(), Bytes::copy_from_slice(&value.0))))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Bytes> {
        self.0.get(key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Bytes)> {
        self.0.iter()
    }
}

/// An object, or the fact that there is none.
pub(crate) type Found = Option<Arc<ConfigData>>;

/// Reads the current version from the API server.
pub(super) async fn read(client: &kube::Client, key: &ConfigKey) -> Result<Found, kube::Error> {
    Ok(match key.kind {
        ConfigKind::ConfigMap => Api::<ConfigMap>::namespaced(client.clone(), &key.namespace)
            .get_opt(&key.name)
            .await?
            .map(|map| Arc::new(ConfigData::of_map(&map))),
        ConfigKind::Secret => Api::<Secret>::namespaced(client.clone(), &key.namespace)
            .get_opt(&key.name)
            .await?
            .map(|secret| Arc::new(ConfigData::of_secret(&secret))),
    })
}
