//! ServiceAccount: mounts the account's token into a pod at the standard path. Follows
//! `k8s.io/kubernetes/plugin/pkg/admission/serviceaccount`.

use std::sync::Arc;

use euston_access::token::request::SECONDS_OF_PODS;
use euston_api::labels::SERVICE_ACCOUNT_DEFAULT;
use euston_model::error::Result;
use euston_model::object::AnyObject;
use k8s_openapi::api::core::v1::{
    ConfigMapProjection, Container, DownwardAPIProjection, DownwardAPIVolumeFile, KeyToPath,
    ObjectFieldSelector, Pod, PodSpec, ProjectedVolumeSource, ServiceAccount,
    ServiceAccountTokenProjection, Volume, VolumeMount, VolumeProjection,
};

use super::plugin::{Lookup, Plugin, Request};
use crate::resources::metadata::generated_name;

/// Where a program finds token, CA and namespace.
const MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const VOLUME: &str = "kube-api-access-";
/// The suffix of the volume's name. Kubernetes uses five random characters per pod. A constant
/// keeps the specs of replicas equal, which caches and nodes take advantage of.
const SUFFIX: &str = "token";
/// The ConfigMap that every namespace gets from a controller.
const ROOT_CA: &str = "kube-root-ca.crt";
/// The mode of the projected files.
const MODE: i32 = 0o644;

/// Applies the settings of its service account to a new pod.
pub struct ServiceAccounts {
    /// All service accounts.
    pub accounts: Lookup<ServiceAccount>,
}

impl Plugin for ServiceAccounts {
    fn mutate(&self, request: &Request<'_>, object: &mut dyn AnyObject) -> Result<()> {
        let pod = object.as_any_mut().downcast_mut::<Pod>();
        let Some(pod) = pod.filter(|_| request.creates()) else {
            return Ok(());
        };
        let completed = self.complete(pod);
        completed.map_err(|why| request.forbidden(object, &why))
    }
}

impl ServiceAccounts {
    /// A missing account is an error, except for `default`. A controller creates that one, and the
    /// node waits for it.
    fn complete(&self, pod: &mut Pod) -> std::result::Result<(), String> {
        let namespace = pod.metadata.namespace.clone().unwrap_or_default();
        let Some(spec) = &mut pod.spec else {
            return Ok(());
        };
        let name = spec
            .service_account_name
            .clone()
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| SERVICE_ACCOUNT_DEFAULT.to_owned());
        let account = match self.accounts.get_in(&namespace, &name) {
            Some(account) => account,
            None if name == SERVICE_ACCOUNT_DEFAULT => Arc::default(),
            None => {
                return Err(format!(
                    "error looking up service account {namespace}/{name}: serviceaccount {name:?} not found"
                ));
            }
        };
        let automount = spec.automount_service_account_token;
        if automount
            .or(account.automount_service_account_token)
            .unwrap_or(true)
        {
            mount(spec);
        }
        if spec.image_pull_secrets.as_ref().is_none_or(Vec::is_empty) {
            let secrets = account.image_pull_secrets.clone();
            spec.image_pull_secrets = secrets.filter(|s| !s.is_empty());
        }
        Ok(())
    }
}

fn mount(spec: &mut PodSpec) {
    // A pod copied from another one already has the volume.
    let volumes = spec.volumes.iter().flatten();
    let mut alike = volumes.filter(|v| v.name.starts_with(VOLUME));
    let brought = alike.clone().find(|v| v.projected.is_some());
    let brought = brought.map(|v| v.name.clone());
    let usual = format!("{VOLUME}{SUFFIX}");
    let name = match &brought {
        Some(name) => name.clone(),
        None if alike.any(|v| v.name == usual) => generated_name(VOLUME),
        None => usual,
    };
    let containers = spec.containers.iter_mut();
    let mut needed = false;
    for container in containers.chain(spec.init_containers.iter_mut().flatten()) {
        needed |= mount_in(container, &name);
    }
    if needed && brought.is_none() {
        spec.volumes.get_or_insert_default().push(volume(name));
    }
}

/// Adds the mount unless the path is in use. Returns whether it did.
fn mount_in(container: &mut Container, volume: &str) -> bool {
    let mounts = container.volume_mounts.get_or_insert_default();
    if mounts.iter().any(|mount| mount.mount_path == MOUNT) {
        return false;
    }
    mounts.push(VolumeMount {
        name: volume.to_owned(),
        read_only: Some(true),
        mount_path: MOUNT.to_owned(),
        ..VolumeMount::default()
    });
    true
}

fn volume(name: String) -> Volume {
    let token = ServiceAccountTokenProjection {
        path: "token".to_owned(),
        expiration_seconds: Some(SECONDS_OF_PODS),
        ..ServiceAccountTokenProjection::default()
    };
    let ca = ConfigMapProjection {
        name: ROOT_CA.to_owned(),
        items: Some(vec![KeyToPath {
            key: "ca.crt".to_owned(),
            path: "ca.crt".to_owned(),
            ..KeyToPath::default()
        }]),
        ..ConfigMapProjection::default()
    };
    let namespace = DownwardAPIProjection {
        items: Some(vec![DownwardAPIVolumeFile {
            path: "namespace".to_owned(),
            field_ref: Some(ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: "metadata.namespace".to_owned(),
            }),
            ..DownwardAPIVolumeFile::default()
        }]),
    };
    Volume {
        name,
        projected: Some(ProjectedVolumeSource {
            default_mode: Some(MODE),
            sources: Some(vec![
                VolumeProjection {
                    service_account_token: Some(token),
                    ..VolumeProjection::default()
                },
                VolumeProjection {
                    config_map: Some(ca),
                    ..VolumeProjection::default()
                },
                VolumeProjection {
                    downward_api: Some(namespace),
                    ..VolumeProjection::default()
                },
            ]),
            ..ProjectedVolumeSource::default()
        }),
        ..Volume::default()
    }
}
