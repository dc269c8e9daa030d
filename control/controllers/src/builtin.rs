//! Installs the CustomResourceDefinitions and ClusterRoles of the third-party APIs that every cluster serves.

use std::fmt::Debug;
use std::time::Duration;

use euston_api::labels::LAST_APPLIED;
use euston_client::{Api, errors};
use k8s_openapi::api::rbac::v1::ClusterRole;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::{Client, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::sleep;

use crate::Shared;
use crate::error::{Attempt, Error};

/// Built-in definitions have this label with the value `euston`.
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const POLLS_MAX: usize = 250;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Definitions = fn() -> serde_json::Result<Vec<CustomResourceDefinition>>;

/// The prefix of the roles' names and their API group. `None` if the default roles cover the kinds.
type Roles<'a> = Option<(&'a str, &'a str)>;

/// Retries until the definitions are served. Returns `false` on shutdown.
pub(crate) async fn install(shared: &Shared, roles: Roles<'_>, all: Definitions) -> bool {
    let work = async {
        let mut logged = false;
        while let Err(error) = try_install(&shared.client, roles, all).await {
            if !std::mem::replace(&mut logged, true) {
                tracing::warn!(%error, "cannot install built-in definitions; retrying");
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    shared.shutdown.run_until_cancelled(work).await.is_some()
}

async fn try_install(client: &Client, of: Roles<'_>, all: Definitions) -> Result<(), Error> {
    let invalid = |error| Error::NotYet(format!("invalid built-in definition: {error}"));
    let definitions = Api::all(client.clone());
    let all = all().map_err(invalid)?;
    for definition in &all {
        if !create_global(&definitions, definition).await? {
            renew(&definitions, definition).await?;
        }
    }
    if let Some((name, group)) = of {
        for role in roles(name, group).map_err(invalid)? {
            create_global(&Api::all(client.clone()), &role).await?;
        }
    }
    for name in all.iter().flat_map(|one| &one.metadata.name) {
        established(&definitions, name).await?;
    }
    Ok(())
}

async fn established(definitions: &Api<CustomResourceDefinition>, name: &str) -> Result<(), Error> {
    for _ in 0..POLLS_MAX {
        let found = definitions.get_opt(name).await;
        let found = found.attempting(|| format!("read CustomResourceDefinition {name}"))?;
        let status = found.and_then(|found| found.status).unwrap_or_default();
        let mut conditions = status.conditions.iter().flatten();
        if conditions.any(|one| one.type_ == "Established" && one.status == "True") {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Error::NotYet(format!("{name} is not established")))
}

/// Permissions on an API group, aggregated into `admin`, `edit` and `view`.
fn roles(name: &str, group: &str) -> serde_json::Result<Vec<ClusterRole>> {
    let role = |into: &str, verbs: &[&str]| {
        let label = format!("rbac.authorization.k8s.io/aggregate-to-{into}");
        euston_json::from_value(&json!({
            "metadata": {"name": format!("{name}-namespaced-{into}"), "labels": {label: "true"}},
            "rules": [{"apiGroups": [group], "resources": ["*"], "verbs": verbs}],
        }))
    };
    let read = ["get", "list", "watch"];
    let write = ["create", "update", "patch", "delete", "deletecollection"];
    Ok(vec![
        role("admin", &["*"])?,
        role("edit", &[&read[..], &write].concat())?,
        role("view", &read)?,
    ])
}

/// Whether some version of Euston created the definition and no user has applied another over it.
pub(crate) fn is_ours(meta: &ObjectMeta) -> bool {
    let labels = meta.labels.as_ref();
    let annotations = meta.annotations.as_ref();
    let mut writers = meta.managed_fields.iter().flatten();
    labels.is_some_and(|all| all.get(MANAGED_BY).is_some_and(|by| by == "euston"))
        && annotations.is_none_or(|all| !all.contains_key(LAST_APPLIED))
        && writers.all(|writer| writer.operation.as_deref() != Some("Apply"))
}

/// Upgrades a definition that an earlier version installed.
async fn renew(
    definitions: &Api<CustomResourceDefinition>,
    definition: &CustomResourceDefinition,
) -> Result<(), Error> {
    let name = definition.metadata.name.as_deref().unwrap_or_default();
    let found = definitions.get_opt(name).await;
    let found = found.attempting(|| format!("read CustomResourceDefinition {name}"))?;
    let Some(mut current) = found.filter(|found| is_ours(&found.metadata)) else {
        return Ok(());
    };
    current.spec = definition.spec.clone();
    if let Some(annotations) = definition.metadata.annotations.clone() {
        current
            .metadata
            .annotations
            .get_or_insert_default()
            .extend(annotations);
    }
    let written = definitions
        .replace(name, &PostParams::default(), &current)
        .await;
    written
        .map(drop)
        .attempting(|| format!("update CustomResourceDefinition {name}"))
}

/// Returns `false` if the object already exists.
async fn create_global<K>(api: &Api<K>, object: &K) -> Result<bool, Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Serialize,
{
    match api.create(&PostParams::default(), object).await {
        Ok(_) => Ok(true),
        Err(error) if errors::is_already_exists(&error) => Ok(false),
        Err(error) => Err(error).attempting(|| {
            let name = object.meta().name.as_deref().unwrap_or_default();
            format!("create {} {name}", K::kind(&()))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_that_a_user_applied_is_not_replaced() {
        let made = json!({"labels": {(MANAGED_BY): "euston"}, "managedFields": [{"manager": "euston", "operation": "Update"}]});
        for (more, expect) in [
            (json!({}), true),
            (
                json!({"labels": {"app.kubernetes.io/name": "knative-serving"}}),
                false,
            ),
            (json!({"annotations": {(LAST_APPLIED): "{}"}}), false),
            (
                json!({"managedFields": [{"manager": "kubectl", "operation": "Apply"}]}),
                false,
            ),
        ] {
            let mut meta = made.clone();
            let fields = more.as_object().unwrap().clone();
            meta.as_object_mut().unwrap().extend(fields);
            let meta = serde_json::from_value(meta).unwrap();
            assert_eq!(is_ours(&meta), expect, "{more}");
        }
    }
}
