//! The databases that a pod or a pod template names.

use euston_data::names::{APPLICATION_ANNOTATION, Bindings, LOCAL_ANNOTATION, SHARED_ANNOTATION};
use serde::Deserialize;

/// The annotations that [`Bindings`] reads. Others are skipped when decoding.
#[derive(Debug, Default, Deserialize)]
pub struct DataAnnotations {
    #[serde(rename = "euston.dev/replicated-data")]
    application: Option<String>,
    #[serde(rename = "euston.dev/databases")]
    shared: Option<String>,
    #[serde(rename = "euston.dev/local-data")]
    local: Option<String>,
}

impl DataAnnotations {
    /// `None` if the data is not replicated, or an annotation is invalid.
    pub fn bindings(&self) -> Option<Bindings> {
        let all = [
            (APPLICATION_ANNOTATION, &self.application),
            (SHARED_ANNOTATION, &self.shared),
            (LOCAL_ANNOTATION, &self.local),
        ];
        let present = all
            .into_iter()
            .filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)));
        Bindings::of(&present.collect()).ok()?
    }
}

#[cfg(test)]
mod tests {
    use euston_api::standby::Grant;
    use serde_json::json;

    use super::*;
    use crate::node::{Graph, Referred, Standbys};

    #[test]
    fn pods_and_standbys_give_their_node_exactly_their_databases() {
        let own =
            json!({APPLICATION_ANNOTATION: "shop", SHARED_ANNOTATION: "a=bank.default,b=media"});
        let local = json!({APPLICATION_ANNOTATION: "shop", LOCAL_ANNOTATION: "true"});
        let allowed = [
            "shop.default",
            "shop.wasi.blobstore",
            "bank.default",
            "media",
        ];
        let others = ["shop", "shopping.default", "bank.other", "media.default"];
        for (annotations, allowed_here) in [(own, &allowed[..]), (local, &[])] {
            let pod = json!({"metadata": {"annotations": annotations}, "spec": {"nodeName": "n"}});
            let mut graph = Graph::default();
            graph.place("team", "p", &serde_json::from_value(pod).unwrap());
            let data: DataAnnotations = serde_json::from_value(annotations).unwrap();
            let grant = Grant::parse(r#"{"pods":[{"uid":"u","node":"n","ip":""}]}"#);
            let mut standbys = Standbys::default();
            standbys.set_with_data("team", "d", Some(&grant), data.bindings().as_ref());
            for name in allowed.into_iter().chain(others) {
                for (node, namespace) in [("n", "team"), ("m", "team"), ("n", "other")] {
                    let expected =
                        (node, namespace) == ("n", "team") && allowed_here.contains(&name);
                    let found = (
                        graph.refers(node, Referred::Database, namespace, name),
                        standbys.has_database(node, namespace, name),
                    );
                    assert_eq!(found, (expected, expected), "{node} {namespace} {name}");
                }
            }
        }
    }
}
