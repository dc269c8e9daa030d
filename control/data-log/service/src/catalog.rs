//! What the data log needs from the Kubernetes API.

use std::sync::OnceLock;
use std::time::Duration;

use async_trait::async_trait;
use euston_access::defaults::controller_group;
use euston_access::{Action, User};
use euston_apiserver::ApiServer;
use euston_client::{Api, Informer, Selection, errors};
use euston_data::names::{APPLICATION_ANNOTATION, DATA, DATABASES, GROUP, is_outdated_node};
use euston_data::{Error, Kind, Name};
use euston_data_log::{Catalog, Limits, Origin, Retention};
use euston_kinds::data::Database;
use k8s_openapi::api::core::v1::{Node, ResourceQuota};
use kube::api::{ListParams, PostParams};
use tokio_util::sync::CancellationToken;

use crate::limits::{event_bytes_left, namespace_bytes_max};
use crate::plan::data_lost;

const API_TIMEOUT: Duration = Duration::from_secs(10);
/// A node may see its new pod before this server's cache does, so a denial is checked again after these pauses.
const DENIAL_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(450)];

/// A client with the rights of the Database controller.
pub(crate) fn api_client(api: &ApiServer) -> kube::Client {
    api.client(
        "system:kube-controller-manager",
        &[&controller_group("database")],
    )
}

/// The [`Catalog`] of one server.
pub struct ApiCatalog {
    api: ApiServer,
    client: kube::Client,
    stop: CancellationToken,
    /// Started at the first commit.
    quotas: OnceLock<Informer<ResourceQuota>>,
}

impl ApiCatalog {
    /// `stop` ends its watches.
    pub fn new(api: &ApiServer, stop: CancellationToken) -> Self {
        Self {
            api: api.clone(),
            client: api_client(api),
            stop,
            quotas: OnceLock::new(),
        }
    }

    /// The cached object, or one with the defaults.
    fn object(&self, name: &Name) -> Result<Database, Error> {
        let json = self
            .api
            .cached(GROUP, DATABASES)
            .get(name.namespace(), name.name());
        json.map_or_else(|| Ok(Database::default()), |json| decode(&json))
    }

    async fn limits_of(&self, name: &Name, object: &Database) -> Result<Limits, Error> {
        let start = || Informer::start(self.client.clone(), Selection::all(), self.stop.clone());
        let quotas = self.quotas.get_or_init(start);
        if !quotas.is_synced()
            && tokio::time::timeout(API_TIMEOUT, quotas.synced()).await != Ok(true)
        {
            return Err(Error::Unavailable("the quotas cannot be read".to_owned()));
        }
        let quota = namespace_bytes_max(&quotas.list_namespace(name.namespace()));
        Ok(Limits {
            database_bytes: object.bytes_max().unwrap_or(u64::MAX),
            namespace_bytes: quota.unwrap_or(u64::MAX),
        })
    }
}

#[async_trait]
impl Catalog for ApiCatalog {
    async fn authorize(&self, node: &str, name: &Name) -> Result<(), Error> {
        let user = User::known(format!("system:node:{node}"), ["system:nodes".to_owned()]);
        let action = Action {
            verb: "create",
            group: GROUP,
            resource: DATABASES,
            subresource: DATA,
            namespace: name.namespace(),
            name: name.name(),
            ..Action::default()
        };
        let mut pauses = DENIAL_PAUSES.into_iter();
        while !self.api.allows(&user, action) {
            let Some(pause) = pauses.next() else {
                return Err(Error::Forbidden(format!(
                    "no pod on the node {node} names the database {name}; see the annotation {APPLICATION_ANNOTATION}"
                )));
            };
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    async fn admit(&self, name: &Name, kind: Kind) -> Result<(), Error> {
        let api: Api<Database> = Api::namespaced(self.client.clone(), name.namespace());
        let found = call(async {
            if let Some(found) = api.get_opt(name.name()).await? {
                return Ok(found);
            }
            let new = Database::new(name, kind);
            match api.create(&PostParams::default(), &new).await {
                Err(error) if errors::is_already_exists(&error) => api.get(name.name()).await,
                created => created,
            }
        });
        check_new(&found.await?, name, kind)
    }

    async fn limits(&self, name: &Name) -> Result<Limits, Error> {
        self.limits_of(name, &self.object(name)?).await
    }

    async fn retention(&self, name: &Name) -> Result<Option<Retention>, Error> {
        let object = self.object(name)?;
        let (duration, limits) = (
            object.history_duration(),
            self.limits_of(name, &object).await?,
        );
        Ok((!duration.is_zero()).then(|| Retention::new(duration, object.history_bytes(), limits)))
    }

    fn has_object(&self, name: &Name) -> bool {
        self.api
            .cached(GROUP, DATABASES)
            .get(name.namespace(), name.name())
            .is_some()
    }

    async fn origin(&self, name: &Name) -> Result<Origin, Error> {
        let settings = serde_json::to_vec(&self.object(name)?.settings()).unwrap_or_default();
        Ok(Origin::new(
            namespace_uid(&self.api, name.namespace()).unwrap_or_default(),
            settings.into(),
        ))
    }

    async fn outdated_nodes(&self) -> Result<Vec<String>, Error> {
        let nodes = real_nodes(&self.client).await?.into_iter();
        let outdated = nodes.filter(is_outdated);
        Ok(outdated.filter_map(|node| node.metadata.name).collect())
    }

    fn namespace_uid(&self, namespace: &str) -> Option<String> {
        namespace_uid(&self.api, namespace)
    }

    fn event_bytes_left(&self, namespace: &str) -> u64 {
        let quotas = self.quotas.get();
        quotas.map_or(0, |all| event_bytes_left(&all.list_namespace(namespace)))
    }
}

/// From the caches that authorization reads too.
pub(crate) fn namespace_uid(api: &ApiServer, namespace: &str) -> Option<String> {
    let json = api.cached("", "namespaces").get_cluster_scoped(namespace)?;
    let object: serde_json::Value = serde_json::from_slice(&json).ok()?;
    object["metadata"]["uid"].as_str().map(str::to_owned)
}

/// Decodes an object of [`ApiServer::cached`].
pub(crate) fn decode(json: &[u8]) -> Result<Database, Error> {
    let invalid = |error| Error::Invalid(format!("a Database cannot be decoded: {error}"));
    serde_json::from_slice(json).map_err(invalid)
}

/// Whether the log may start an empty database for this object.
fn check_new(object: &Database, name: &Name, kind: Kind) -> Result<(), Error> {
    if object.metadata.deletion_timestamp.is_some() {
        Err(Error::Invalid(format!(
            "the database {name} is being deleted"
        )))
    } else if object.data_kind() != kind {
        let found = object.data_kind();
        Err(Error::Invalid(format!(
            "the database {name} has the type {found:?}, not {kind:?}"
        )))
    } else if object.size() > 0 {
        Err(Error::Invalid(data_lost(name)))
    } else {
        Ok(())
    }
}

/// All nodes but the hollow ones.
pub(crate) async fn real_nodes(client: &kube::Client) -> Result<Vec<Node>, Error> {
    let api: Api<Node> = Api::all(client.clone());
    let params = ListParams::default().labels(&format!("!{}", euston_api::labels::HOLLOW));
    Ok(call(api.list(&params)).await?.items)
}

pub(crate) fn is_outdated(node: &Node) -> bool {
    let info = node
        .status
        .as_ref()
        .and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| is_outdated_node(&info.kubelet_version))
}

/// Makes requests to the API within a time limit.
pub(crate) async fn call<T>(requests: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    let Ok(result) = tokio::time::timeout(API_TIMEOUT, Box::pin(requests)).await else {
        return Err(Error::Unavailable(format!(
            "the Kubernetes API did not respond within {API_TIMEOUT:?}"
        )));
    };
    result.map_err(|error| match errors::status(&error) {
        Some(status) => {
            let message = status.message.clone();
            match status.code {
                403 if message.contains("exceeded quota") => Error::Full(message),
                403 => Error::Forbidden(message),
                404 => Error::NotFound(message),
                400 | 422 => Error::Invalid(message),
                _ => Error::Unavailable(message),
            }
        }
        None => Error::Unavailable(error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_live_and_empty_object_of_the_same_type_is_started() {
        let name = Name::new("team", "shop.default").unwrap();
        let check = |object: Value| {
            let object = serde_json::from_value(object).unwrap();
            check_new(&object, &name, Kind::SQLite).map_err(|error| error.to_string())
        };
        assert_eq!(check(json!({"status": {"size": 0}})), Ok(()));
        for (object, why) in [
            (
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
                "being deleted",
            ),
            (json!({"spec": {"type": "Blobs"}}), "has the type Blobs"),
            (
                json!({"status": {"size": 4096}}),
                "euston db delete -n team shop.default",
            ),
        ] {
            assert!(check(object).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn only_nodes_of_the_first_release_are_outdated() {
        for (version, expected) in [
            ("v1.37.0+euston-0.1.0", true),
            ("v1.37.0+euston-0.2.0", false),
            ("v1.37.0+euston-0.10.0", false),
            ("v1.37.0", false),
        ] {
            let node = json!({"status": {"nodeInfo": {"kubeletVersion": version}}});
            assert_eq!(
                is_outdated(&serde_json::from_value(node).unwrap()),
                expected,
                "{version}"
            );
        }
        assert!(!is_outdated(&Node::default()));
    }
}
