//! The pods of a release. No I/O.

use std::collections::BTreeSet;

use euston_agent::internal::OWN_SOCKET;
use euston_images::Digest;
use euston_spin::RUNTIME_CONFIG_PATH;
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EnvVar, EnvVarSource, KeyToPath, PersistentVolumeClaimVolumeSource,
    PodSpec, Probe, ResourceRequirements, SecretKeySelector, SecretVolumeSource, TCPSocketAction,
    Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use super::Setting;
use super::limits;
use super::workload::Workload;
use super::{CONFIG_KEY, Plan};
use crate::developer::deploy::settings::Settings;

/// Of the generated Secret. It includes a hash of the contents, so that a change replaces the pods and a rollback restores the values.
pub(crate) fn secret_name(plan: &Plan) -> String {
    let digest = Digest::of(json!([plan.name, plan.secrets()]).to_string().as_bytes()).to_string();
    format!("{}-{:.10}", plan.name, digest.trim_start_matches("sha256:"))
}

pub(crate) fn spec(plan: &Plan, settings: &Settings) -> PodSpec {
    let (volumes, mounts) = volumes(plan, settings);
    let limits = [
        ("memory", &settings.limits.memory),
        ("cpu", &settings.limits.cpu),
    ]
    .into_iter();
    let limits =
        limits.filter_map(|(name, limit)| Some((name.to_owned(), Quantity(limit.clone()?))));
    let port = plan.workload.port().map(|port| ContainerPort {
        container_port: port.into(),
        name: plan.has_own_socket().then(|| OWN_SOCKET.to_owned()),
        ..ContainerPort::default()
    });
    let container = Container {
        name: plan.name.clone(),
        image: Some(plan.image.clone()),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        resources: nonempty(limits).map(|limits| ResourceRequirements {
            limits: Some(limits),
            ..ResourceRequirements::default()
        }),
        readiness_probe: plan.workload.socket_port().map(|port| Probe {
            tcp_socket: Some(TCPSocketAction {
                port: IntOrString::Int(port.into()),
                host: None,
            }),
            period_seconds: Some(1),
            ..Probe::default()
        }),
        ports: nonempty(port),
        args: nonempty(settings.args.iter().map(|word| literal(word))),
        env: nonempty(env(plan)),
        volume_mounts: nonempty(mounts),
        ..Container::default()
    };
    let grace_period = limits::grace_period(settings, plan.workload, plan.is_resident);
    PodSpec {
        containers: vec![container],
        // Few guests call the API server, and a token costs a request and files for each pod.
        automount_service_account_token: Some(false),
        termination_grace_period_seconds: grace_period.map(|period| period.as_secs().cast_signed()),
        restart_policy: (plan.workload == Workload::Job).then(|| "Never".to_owned()),
        volumes: nonempty(volumes),
        ..PodSpec::default()
    }
}

fn nonempty<T, All: FromIterator<T>>(items: impl IntoIterator<Item = T>) -> Option<All> {
    let mut items = items.into_iter().peekable();
    items.peek().is_some().then(|| items.collect())
}

/// Kubernetes expands `$(NAME)` in values and arguments.
fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

fn env(plan: &Plan) -> Vec<EnvVar> {
    let generated = secret_name(plan);
    let from_secret = |secret: &String, key: &String| EnvVarSource {
        secret_key_ref: Some(SecretKeySelector {
            name: secret.clone(),
            key: key.clone(),
            optional: None,
        }),
        ..EnvVarSource::default()
    };
    let mut all = Vec::from_iter(plan.env.iter().map(|(name, setting)| {
        let (value, value_from) = match setting {
            Setting::Plain(value) => (Some(literal(value)), None),
            Setting::Hidden(_) => (None, Some(from_secret(&generated, name))),
            Setting::Reference { secret, key } => (None, Some(from_secret(secret, key))),
        };
        EnvVar {
            name: name.clone(),
            value,
            value_from,
        }
    }));
    // The order of earlier versions, so that the same settings give the same pods.
    all.sort_by_key(|variable| variable.value_from.is_some());
    all
}

fn volumes(plan: &Plan, settings: &Settings) -> (Vec<Volume>, Vec<VolumeMount>) {
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    let mount = |name: &str, path: &str| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        ..VolumeMount::default()
    };
    if plan.config.is_some() {
        let secret = SecretVolumeSource {
            secret_name: Some(secret_name(plan)),
            ..SecretVolumeSource::default()
        };
        volumes.push(Volume {
            name: "config".to_owned(),
            secret: Some(secret),
            ..Volume::default()
        });
        mounts.push(VolumeMount {
            sub_path: Some(CONFIG_KEY.to_owned()),
            read_only: Some(true),
            ..mount("config", RUNTIME_CONFIG_PATH)
        });
    }
    let claims = BTreeSet::from_iter(settings.volumes.iter().map(|(claim, _)| claim));
    for (index, claim) in claims.into_iter().enumerate() {
        let name = format!("volume-{index}");
        let paths = settings.volumes.iter().filter(|(other, _)| other == claim);
        mounts.extend(paths.map(|(_, path)| mount(&name, path)));
        let source = PersistentVolumeClaimVolumeSource {
            claim_name: claim.clone(),
            read_only: None,
        };
        volumes.push(Volume {
            name,
            persistent_volume_claim: Some(source),
            ..Volume::default()
        });
    }
    // A mount of the one file leaves the rest of its directory visible.
    for (index, file) in settings.secret_files.iter().enumerate() {
        let (name, key) = (format!("secret-{index}"), &file.key);
        mounts.push(VolumeMount {
            sub_path: Some(key.clone()),
            read_only: Some(true),
            ..mount(&name, &file.name)
        });
        let secret = SecretVolumeSource {
            secret_name: Some(file.secret.clone()),
            items: Some(vec![KeyToPath {
                key: key.clone(),
                path: key.clone(),
                ..KeyToPath::default()
            }]),
            ..SecretVolumeSource::default()
        };
        volumes.push(Volume {
            name,
            secret: Some(secret),
            ..Volume::default()
        });
    }
    (volumes, mounts)
}
