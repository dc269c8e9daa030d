//! Prepares a pod's address and volumes, and each container's environment and arguments.

use crate::configs::{ConfigKey, Found};
use crate::disk::on_disk;
use crate::env::downward::Fields;
use crate::env::env_file;
use crate::env::{self, Env, Sources};
use crate::host::reuse;
use crate::host::wasi_config;
use crate::images::{For, Launch, secrets};
use crate::network::sync;
use crate::node::Node;
use crate::pod::annotations::RequestLimits;
use crate::pod::bound::BoundPod;
use crate::pod::desire::{PullPolicy, as_container};
use crate::volumes::populate::{self, Part};
use crate::volumes::{self, Content};
use euston_client::reference;
use euston_sandbox::{HostDir, LazyPopulator, Mount, Reuse, SharedEnv};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{ConfigMapProjection, Container, Pod, PodSpec, VolumeMount};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

/// The ConfigMap with the cluster's CA, which a controller makes in every namespace.
pub(crate) const ROOT_CA: &str = "kube-root-ca.crt";

/// What a container is started with.
pub(crate) struct Built {
    /// Its spec.
    pub(crate) container: Container,
    pub(crate) args: Vec<String>,
    pub(crate) env: Env,
    pub(crate) work_dir: Option<String>,
    pub(crate) seen: volumes::Seen,
    /// `Some` if it has a standard input; `true` if the first client closes it.
    pub(crate) stdin: Option<bool>,
    pub(crate) tty: bool,
    pub(crate) request_limits: RequestLimits,
    /// What it may read through `wasi:config`.
    pub(crate) settings: Vec<wasi_config::Source>,
    pub(crate) reuse: Reuse,
}

impl Built {
    /// Applies the image's execution parameters. As in Kubernetes, `$(NAME)` does not see its variables.
    pub(crate) fn apply(&mut self, launch: &Launch) {
        let config = launch.programs.unpacked.bundle.config();
        self.args.clone_from(&launch.args);
        if self.work_dir.is_none() && !config.working_dir.is_empty() {
            let dir = format!("/{}", config.working_dir.trim_start_matches('/'));
            self.env.begin_in(&dir);
            self.work_dir = Some(dir);
        }
        self.env.add_defaults(config);
    }
}

/// Gives a pod its address and its volumes, except those with tokens.
///
/// # Errors
/// A message for the pod's status. Nothing stays allocated then.
pub(crate) async fn set_up(
    node: &Node,
    bound: &BoundPod,
    dir: &Path,
    before: Option<IpAddr>,
) -> Result<IpAddr, String> {
    let ip = node.address(before).await?;
    let pod = bound.whole();
    node.net.policies().enter(sync::identity(&pod, ip));
    sync::host_ports::open(node, &pod, ip);
    // Boxed: few pods have volumes of images, and thousands may wait here.
    let written = match Box::pin(files_of_images(node, bound, &pod, dir)).await {
        Ok(()) => populate::write(node, &pod, dir, ip, Part::Others).await,
        Err(message) => Err(message),
    };
    written
        .map(|_| ip)
        .inspect_err(|_| node.release_address(ip))
}

/// Links the files of images into the pod's image volumes.
async fn files_of_images(
    node: &Node,
    bound: &BoundPod,
    pod: &Pod,
    dir: &Path,
) -> Result<(), String> {
    for volume in spec_of(pod).volumes.iter().flatten() {
        let Some(image) = &volume.image else { continue };
        let (name, about) = (
            image.reference.as_deref().unwrap_or_default(),
            reference(bound),
        );
        let told = For {
            events: &node.events,
            about: &about,
        };
        let secrets = secrets::of_pod(node, bound, name, Instant::now(), &about).await;
        let policy = node.pull_policy(PullPolicy::parse(image.pull_policy.as_deref()));
        let files = node.images.files(name, policy, &secrets, told).await;
        let files = files.map_err(|none| none.message)?;
        let (dir, volume) = (dir.to_owned(), volume.name.clone());
        let link = on_disk(move || volumes::write(&dir, &volume, &Content::Elsewhere(files)));
        let linked = link.await.map_err(|error| error.to_string())?;
        linked.map_err(|error| format!("cannot link the files of the image {name:?}: {error}"))?;
    }
    Ok(())
}

pub(crate) fn spec_of(pod: &Pod) -> &PodSpec {
    static NONE: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or(&NONE)
}

pub(crate) fn fields<'a>(node: &'a Node, pod: &'a Pod, ip: Option<IpAddr>) -> Fields<'a> {
    Fields::new(
        pod,
        ip,
        &node.host_ip,
        (node.capacity.cpu_millis, node.capacity.memory_bytes),
    )
}

pub(crate) fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

/// A container's spec, and the environment that the pod gives it.
///
/// # Errors
/// A message that names what is missing.
pub(crate) async fn environment(
    node: &Node,
    pod: &Pod,
    name: &str,
    dir: &Path,
    ip: IpAddr,
    since: Instant,
) -> Result<(Container, Env), String> {
    let spec = spec_of(pod);
    let container = find(spec, name).ok_or_else(|| format!("the pod has no container {name:?}"))?;
    let keys = env::needs(namespace(pod), &container);
    let found: Vec<(ConfigKey, Found)> = try_join_all(keys.into_iter().map(|key| async move {
        let found = node
            .configs
            .get(&key, since)
            .await
            .map_err(|error| format!("cannot read {key} from the API server: {error}"))?;
        Ok::<_, String>((key, found))
    }))
    .await?;
    let links = match spec.enable_service_links {
        Some(false) => SharedEnv::default(),
        _ => {
            let services = node.net.table().of_namespace(namespace(pod));
            node.links.of(namespace(pod), &services)
        }
    };
    let sources: Sources = found.into_iter().collect();
    let files = env_file::read(dir, &container).await?;
    let own = fields(node, pod, Some(ip));
    let env = env::resolve(&own, &container, links, &sources, &files)?;
    Ok((container, env))
}

/// Builds a container's start configuration. `opens_files` is whether its image can open files.
///
/// # Errors
/// A message that names what is missing.
pub(crate) async fn container(
    node: &Node,
    pod: &Pod,
    name: &str,
    dir: &Path,
    ip: IpAddr,
    since: Instant,
    opens_files: bool,
) -> Result<Built, String> {
    let spec = spec_of(pod);
    let (container, mut env) = environment(node, pod, name, dir, ip, since).await?;
    let work_dir = container.working_dir.clone().filter(|dir| !dir.is_empty());
    if let Some(dir) = &work_dir {
        env.begin_in(dir);
    }
    let mut seen = {
        let mut expanded = volumes::expanded(&container, &env)?;
        if !opens_files {
            let mounts = expanded.to_mut().volume_mounts.iter_mut();
            mounts.for_each(|list| list.retain(|mount| !is_with_token(spec, &mount.name)));
        }
        volumes::mounts(dir, spec, &expanded)?
    };
    seen.mounts.extend(mounts_of_target(spec, name, dir)?);
    Ok(Built {
        args: env::arguments(&container, &env),
        seen,
        stdin: (container.stdin == Some(true)).then_some(container.stdin_once == Some(true)),
        tty: container.tty == Some(true),
        request_limits: RequestLimits::of(pod.metadata.annotations.as_ref())?,
        settings: wasi_config::sources(pod, &container)?,
        reuse: reuse::of(pod)?,
        env,
        work_dir,
        container,
    })
}

/// Whether a volume has a token in it, and may not have been written.
fn is_with_token(spec: &PodSpec, volume: &str) -> bool {
    let mut volumes = spec.volumes.iter().flatten();
    volumes.any(|known| known.name == volume && Part::Tokens.has(known))
}

/// Whether a server may start before its token volumes are written: it mounts them whole, and none
/// of their sources can be missing.
pub(crate) fn starts_without_tokens(spec: &PodSpec, name: &str) -> bool {
    let volumes = || {
        let volumes = spec.volumes.iter().flatten();
        volumes.filter(|volume| Part::Tokens.has(volume))
    };
    let sources = volumes().flat_map(|volume| volume.projected.iter());
    let mut sources = sources.flat_map(|projected| projected.sources.iter().flatten());
    let every_namespace_has = |map: &ConfigMapProjection| map.name == ROOT_CA;
    let sure = sources.all(|source| {
        source.secret.is_none() && source.config_map.as_ref().is_none_or(every_namespace_has)
    });
    let in_part = |mount: &VolumeMount| {
        (mount.sub_path.is_some() || mount.sub_path_expr.is_some())
            && volumes().any(|volume| volume.name == mount.name)
    };
    let inits = spec.init_containers.iter().flatten();
    let mut containers = spec.containers.iter().chain(inits);
    let container = containers.find(|container| container.name == name);
    let mut mounts = container
        .iter()
        .flat_map(|c| c.volume_mounts.iter().flatten());
    sure && container.is_some() && !mounts.any(in_part)
}

/// Defers writing the token volumes until they are first needed.
pub(crate) fn fill_later(
    mounts: &mut [Mount],
    spec: &PodSpec,
    dir: &Path,
    filler: &Arc<dyn LazyPopulator>,
) {
    let volumes = spec.volumes.iter().flatten();
    for volume in volumes.filter(|volume| Part::Tokens.has(volume)) {
        let path = volumes::dir(dir, &volume.name);
        for mount in mounts.iter_mut().filter(|mount| mount.host.path() == path) {
            mount.host = HostDir::filled(&path, filler.clone());
        }
    }
}

/// A container of the pod by its name, an ephemeral one in the form of the others.
fn find(spec: &PodSpec, name: &str) -> Option<Container> {
    let lasting = spec
        .containers
        .iter()
        .chain(spec.init_containers.iter().flatten());
    let added = spec.ephemeral_containers.iter().flatten();
    lasting
        .filter(|container| container.name == name)
        .cloned()
        .chain(added.filter(|added| added.name == name).map(as_container))
        .next()
}

/// Where an ephemeral container sees its target's files: the path through the target's process on
/// Linux.
const TARGET_ROOT: &str = "/proc/1/root";

/// The volumes of the container that an ephemeral one targets.
fn mounts_of_target(spec: &PodSpec, name: &str, dir: &Path) -> Result<Vec<Mount>, String> {
    let target = spec
        .ephemeral_containers
        .iter()
        .flatten()
        .find(|added| added.name == name)
        .and_then(|added| added.target_container_name.as_deref());
    let Some(mut target) = target.and_then(|target| find(spec, target)) else {
        return Ok(Vec::new());
    };
    if let Some(mounts) = &mut target.volume_mounts {
        // The target's variables are not known here, and mounting the whole volume would expose too
        // much.
        mounts.retain(|mount| mount.sub_path_expr.is_none());
    }
    let seen = volumes::mounts(dir, spec, &target)?;
    let mut mounts = seen.mounts;
    mounts.extend(seen.files);
    for mount in &mut mounts {
        let path = mount.guest.trim_start_matches('/');
        mount.guest = format!("{TARGET_ROOT}/{path}");
    }
    Ok(mounts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn servers_wait_for_volumes_with_tokens_that_may_lack_something() {
        let token = json!({"serviceAccountToken": {"path": "token"}});
        let map = |name: &str| json!({"configMap": {"name": name}});
        let check = |sources: Value, mount: Value, expect: bool| {
            let spec = json!({
                "containers": [{"name": "main", "volumeMounts": [mount]}],
                "volumes": [{"name": "access", "projected": {"sources": sources}}],
            });
            let spec: PodSpec = serde_json::from_value(spec).unwrap();
            assert_eq!(starts_without_tokens(&spec, "main"), expect, "{spec:?}");
            assert!(!starts_without_tokens(&spec, "other"));
        };
        let whole = json!({"name": "access", "mountPath": "/var/run/secrets"});
        let part = json!({"name": "access", "mountPath": "/token", "subPath": "token"});
        let usual = json!([token, map(ROOT_CA)]);
        check(usual.clone(), whole.clone(), true);
        check(usual, part, false);
        check(json!([token, map("menu")]), whole.clone(), false);
        check(json!([token, {"secret": {"name": "key"}}]), whole, false);
    }

    #[test]
    fn a_debugger_sees_the_files_of_its_target() {
        let spec: PodSpec = serde_json::from_value(json!({
            "containers": [{"name": "main", "volumeMounts": [{"name": "cache", "mountPath": "/var/cache"}]}],
            "ephemeralContainers": [{"name": "debug", "targetContainerName": "main"}, {"name": "alone"}],
            "volumes": [{"name": "cache", "emptyDir": {}}],
        }))
        .unwrap();
        let paths = |name: &str| -> Vec<String> {
            let mounts = mounts_of_target(&spec, name, Path::new("/pod")).unwrap();
            mounts.into_iter().map(|mount| mount.guest).collect()
        };
        assert_eq!(paths("debug"), ["/proc/1/root/var/cache"]);
        assert!(paths("alone").is_empty() && paths("main").is_empty());
        assert_eq!(find(&spec, "debug").unwrap().name, "debug");
    }
}
