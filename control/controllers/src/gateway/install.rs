//! Creates the definitions and the class `euston` where they are missing.

use std::time::Duration;

use euston_api::ingress::{CLASS, CONTROLLER};
use euston_client::{Api, errors};
use euston_gateway::api::{GROUP, GatewayClass};
use k8s_openapi::Resource;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{DynamicObject, Patch, PatchParams, PostParams};
use kube::core::ApiResource;
use serde_json::json;
use tokio::time::sleep;

use super::definitions;
use crate::Shared;
use crate::builtin::{self, MANAGED_BY};
use crate::error::{Attempt, Error};

const RETRY: Duration = Duration::from_secs(1);

/// Returns `false` on shutdown.
pub(super) async fn run(shared: &Shared) -> bool {
    let finish = async {
        while let Err(error) = finish(shared).await {
            tracing::debug!(%error, "cannot install the Gateway API yet");
            sleep(RETRY).await;
        }
    };
    builtin::install(shared, None, definitions::all).await
        && shared.shutdown.run_until_cancelled(finish).await.is_some()
}

async fn finish(shared: &Shared) -> Result<(), Error> {
    let api = Api::<CustomResourceDefinition>::all(shared.client.clone());
    for plural in [
        "gatewayclasses",
        "gateways",
        "referencegrants",
        "httproutes",
        "grpcroutes",
    ] {
        let name = format!("{plural}.{GROUP}");
        release_fields(&api, &name)
            .await
            .attempting(|| format!("update CustomResourceDefinition {name}"))?;
    }
    let resource = ApiResource::erase::<GatewayClass>(&());
    let class =
        DynamicObject::new(CLASS, &resource).data(json!({"spec": {"controllerName": CONTROLLER}}));
    let api = Api::all_with(shared.client.clone(), &resource);
    match api.create(&PostParams::default(), &class).await {
        Err(error) if errors::is_already_exists(&error) => Ok(()),
        created => created
            .map(drop)
            .attempting(|| format!("create {} {CLASS}", GatewayClass::KIND)),
    }
}

/// Gives up all fields of a built-in definition but its label, so that `kubectl apply --server-side` of the upstream one meets
/// no conflict. Without any manager, the API server would assign every field to one.
async fn release_fields(api: &Api<CustomResourceDefinition>, name: &str) -> kube::Result<()> {
    let meta = api
        .get_metadata_opt(name)
        .await?
        .map(|found| found.metadata);
    let Some(meta) = meta.filter(builtin::is_ours) else {
        return Ok(());
    };
    let label = json!({"f:metadata": {"f:labels": {format!("f:{MANAGED_BY}"): {}}}});
    let mut fields = meta
        .managed_fields
        .iter()
        .flatten()
        .filter_map(|one| one.fields_v1.as_ref());
    if !fields.any(|one| !one.0["f:spec"].is_null()) {
        return Ok(());
    }
    let manager = json!({
        "manager": "euston", "operation": "Update", "apiVersion": CustomResourceDefinition::API_VERSION,
        "fieldsType": "FieldsV1", "fieldsV1": label,
    });
    let patch =
        json!({"metadata": {"resourceVersion": meta.resource_version, "managedFields": [manager]}});
    api.patch(name, &PatchParams::default(), &Patch::Merge(patch))
        .await
        .map(drop)
}
