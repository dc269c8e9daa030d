//! The record of a restore, and of the progress of the recovery after it.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use euston_tls::files::{self, Access};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde::{Deserialize, Serialize};

use crate::volume_entries::{State, Volume};

/// A file in a restored data directory.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Marker {
    pub(crate) source: String,
    pub(super) server: String,
    /// Every later revision was written after the restore.
    pub(crate) revision: u64,
    pub(super) node_grace_seconds: u64,
    /// The running pods without a controller, as they were restored.
    #[serde(default, with = "objects")]
    pub(super) bare_pods: Option<Vec<Pod>>,
    pub(super) lost_nodes: Option<BTreeSet<String>>,
    /// The claims that get empty volumes.
    #[serde(default, with = "objects")]
    pub(super) claims: Option<Vec<PersistentVolumeClaim>>,
    /// The PersistentVolumes whose files are in the backup.
    #[serde(default)]
    pub(super) saved: BTreeSet<String>,
    /// Those that the backup could not read. Their claims must not start empty.
    #[serde(default)]
    pub(super) missing: BTreeSet<String>,
    /// The lost nodes have been handled. Volumes may still be staged.
    pub(super) done: bool,
}

impl Marker {
    pub(crate) const FILE: &str = "restored.json";

    pub(crate) fn new(source: &str, server: &str, node_grace: Duration) -> Self {
        Self {
            source: source.to_owned(),
            server: server.to_owned(),
            revision: 0,
            node_grace_seconds: node_grace.as_secs(),
            bare_pods: None,
            lost_nodes: None,
            claims: None,
            saved: BTreeSet::new(),
            missing: BTreeSet::new(),
            done: false,
        }
    }

    pub(crate) fn record_volumes(&mut self, volumes: &[Volume]) {
        let names = |state: State| {
            let matching = volumes.iter().filter(|one| one.state == state);
            matching.map(|one| one.volume.clone()).collect()
        };
        (self.saved, self.missing) = (names(State::Saved), names(State::Missing));
    }

    pub(crate) fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = dir.join(Self::FILE);
        let parsed = files::read(&path)?.map(|text| serde_json::from_str(&text));
        parsed
            .transpose()
            .with_context(|| format!("{} is damaged", path.display()))
    }

    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string(self)?;
        Ok(files::write(&dir.join(Self::FILE), &text, Access::Owner)?)
    }
}

/// Converts a list of objects with the shared decoders and encoders of [`euston_json`].
mod objects {
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
    use serde_json::Value;

    pub(super) fn serialize<T: Serialize, S: Serializer>(
        objects: &Option<Vec<T>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let Some(objects) = objects else {
            return serializer.serialize_none();
        };
        let values: Result<Vec<Value>, _> = objects.iter().map(euston_json::to_value).collect();
        serializer.serialize_some(&values.map_err(ser::Error::custom)?)
    }

    pub(super) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Vec<T>>, D::Error> {
        let Some(values) = Option::<Vec<Value>>::deserialize(deserializer)? else {
            return Ok(None);
        };
        let objects: Result<Vec<T>, _> = values.iter().map(euston_json::from_value).collect();
        objects.map(Some).map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn absent_empty_and_filled_lists_are_kept_apart() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}});
        for pods in [json!(null), json!([]), json!([pod])] {
            let stored = json!({
                "source": "s", "server": "a", "revision": 7, "nodeGraceSeconds": 1, "done": false, "barePods": pods,
            });
            let marker: Marker = serde_json::from_value(stored).unwrap();
            assert_eq!(marker.claims, None);
            assert_eq!(json!(marker)["barePods"], pods);
        }
    }
}
