//! Prepares a pod's address and volumes, and each container's environment, arguments and mounts.

use super::Launcher;
use super::settings::{self, PodSettings};
use crate::configs::{ConfigKey, Configs, Found, ROOT_CA};
use crate::env::{self, Env, Sources, env_file, hosts, resolver};
use crate::images::{ImageCommand, PodEvents, PreparedImage, secrets};
use crate::layout::volume_dir;
use crate::network::sync;
use crate::pod::bound::BoundPod;
use crate::pod::desired::{PullPolicy, as_container};
use crate::pod::{namespace, spec_of};
use crate::volumes::populate::{self, Part};
use crate::volumes::system_files::Provided;
use crate::volumes::{self, Content, layer};
use euston_client::reference;
use euston_runtime::Limits;
use euston_runtime::disk::on_disk;
use euston_sandbox::space::Space;
use euston_sandbox::{HostDir, LazyPopulator, Mount, Sharing};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{ConfigMapProjection, Container, Pod, PodSpec, VolumeMount};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

/// What a container is started with.
pub(super) struct ContainerSetup {
    /// Its spec.
    pub(super) container: Container,
    pub(super) args: Vec<String>,
    pub(super) env: Env,
    pub(super) work_dir: Option<String>,
    pub(super) mounted: volumes::ContainerMounts,
    /// Of the pod's directory.
    pub(super) space: Arc<dyn Space>,
    /// `Some` if it has a standard input; `true` if the first client closes it.
    pub(super) stdin: Option<bool>,
    pub(super) tty: bool,
    pub(super) limits: Limits,
    /// What it may read through `wasi:config`.
    pub(super) settings: Vec<settings::Source>,
}

impl ContainerSetup {
    /// Applies the image's execution parameters. As in Kubernetes, `$(NAME)` does not see its variables.
    fn apply(&mut self, launch: &ImageCommand) {
        let config = launch.programs.unpacked.bundle.config();
        self.args.clone_from(&launch.args);
        if self.work_dir.is_none() && !config.working_dir.is_empty() {
            let dir = format!("/{}", config.working_dir.trim_start_matches('/'));
            self.env.begin_in(&dir);
            self.work_dir = Some(dir);
        }
        self.env.add_defaults(config);
    }

    /// Takes the mounts out, and puts a root below `dir` before them and the node's system files after them.
    pub(super) async fn take_mounts(
        &mut self,
        launcher: &Launcher,
        pod: &Pod,
        ip: IpAddr,
        image: &PreparedImage,
        dir: &Path,
        attempt: i32,
    ) -> Result<Vec<Mount>, String> {
        let runs_at_start = image.application.runs_at_start();
        let (mut root, mut system) = (None, Provided::default());
        if image.opens_files() {
            let mut files = image.files();
            // A Spin component sees only what its manifest and the pod name.
            let has_system_files = !image.application.has_manifest();
            if has_system_files {
                system = launcher.system_files.provide(&self.mounted, files.as_ref());
            }
            // The node makes the TLS connections of handlers, and a copy would outlive a rotation.
            let ca_bundle = system.ca_bundle.filter(|_| runs_at_start);
            if ca_bundle.is_some() {
                launcher.system_files.written().await?;
            }
            if let Some(files) = &mut files {
                files.mount_shared(&mut self.mounted);
            }
            let etc = layer::Etc {
                hosts: hosts::of_pod(pod, ip),
                hostname: launcher.fields.of_pod(pod, Some(ip)).hostname()? + "\n",
                resolv_conf: resolver::file(pod),
            };
            let base = layer::Base {
                etc: etc.clone(),
                ca_bundle: ca_bundle.clone(),
                image: files,
                work_dir: self.work_dir.clone(),
                space: Some(self.space.clone()),
            };
            root = layer::root(dir, attempt, &self.container, &mut self.mounted, base);
            if has_system_files {
                let (has_root, bundle) = (root.is_some(), ca_bundle.as_deref());
                let etc = layer::beside_root(dir, attempt, &self.mounted, has_root, etc, bundle);
                let etc =
                    etc.map_err(|error| format!("cannot write the container's /etc: {error}"))?;
                system.mounts.extend(etc);
            }
        }
        if let Some(root) = root.as_ref().filter(|_| runs_at_start) {
            layer::make_now(root).await?;
        }
        let mut mounts = Vec::from_iter(root);
        mounts.append(&mut self.mounted.mounts);
        mounts.append(&mut self.mounted.files);
        mounts.append(&mut system.mounts);
        let (user, group) = super::user::of(spec_of(pod), &self.container);
        for mount in &mut mounts {
            mount.host.set_owner(user, group);
            if let Sharing::Pods(predecessor) = mount.host.sharing_mut() {
                *predecessor = launcher.succession.running_predecessor();
            }
        }
        Ok(mounts)
    }

    /// Watches the ConfigMaps of `wasi:config`, but only for a guest that reads them.
    pub(super) fn take_settings(
        &mut self,
        configs: &Configs,
        pod: &Pod,
        image: &PreparedImage,
    ) -> PodSettings {
        let sources = std::mem::take(&mut self.settings);
        if !image.application.reads_settings() {
            return PodSettings::default();
        }
        PodSettings::new(configs, namespace(pod), sources, self.env.settings())
    }
}

/// Gives a pod its address and its volumes, except those with tokens.
///
/// # Errors
/// A message for the pod's status. Nothing stays allocated then.
pub(crate) async fn set_up(
    launcher: &Launcher,
    bound: &BoundPod,
    dir: &Path,
    before: Option<IpAddr>,
) -> Result<IpAddr, String> {
    let ip = launcher.addresses.allocate(before).await?;
    let pod = bound.whole();
    launcher.net.policies().enter(sync::identity(&pod, ip));
    sync::host_ports::open(launcher.net.table(), &pod, ip);
    // Boxed: few pods have volumes of images, and thousands may wait here.
    let written = match Box::pin(files_of_images(launcher, bound, &pod, dir)).await {
        Ok(()) => populate::write(&launcher.volumes.sources, &pod, dir, ip, Part::Others).await,
        Err(message) => Err(message),
    };
    written
        .map(|_| ip)
        .inspect_err(|_| launcher.addresses.release(ip))
}

/// Links the files of images into the pod's image volumes.
async fn files_of_images(
    launcher: &Launcher,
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
        let events = PodEvents {
            recorder: &launcher.events,
            about: &about,
        };
        let secrets = secrets::of_pod(&launcher.configs, bound, name, Instant::now(), events).await;
        let policy = launcher.pull_policy(PullPolicy::parse(image.pull_policy.as_deref()));
        let files = launcher.images.files(name, policy, &secrets, events).await;
        let files = files.map_err(|none| none.message)?;
        let (dir, volume) = (dir.to_owned(), volume.name.clone());
        let link = on_disk(move || volumes::write(&dir, &volume, &Content::Elsewhere(files)));
        let linked = link.await.map_err(|error| error.to_string())?;
        linked.map_err(|error| format!("cannot link the files of the image {name:?}: {error}"))?;
    }
    Ok(())
}

/// A container's spec, and the environment that the pod gives it.
///
/// # Errors
/// A message that names what is missing.
pub(super) async fn environment(
    launcher: &Launcher,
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
        let found = launcher
            .configs
            .get(&key, since)
            .await
            .map_err(|error| format!("cannot read {key} from the API server: {error}"))?;
        Ok::<_, String>((key, found))
    }))
    .await?;
    let links = match spec.enable_service_links {
        Some(false) => launcher.links.of_api(launcher.net.table()),
        _ => launcher.links.of(namespace(pod), launcher.net.table()),
    };
    let sources: Sources = found.into_iter().collect();
    let files = env_file::read(dir, &container).await?;
    let own = launcher.fields.of_pod(pod, Some(ip));
    let env = env::resolve(&own, &container, links, &sources, &files)?;
    Ok((container, env))
}

/// Builds a container's start configuration.
///
/// # Errors
/// A message that names what is missing.
pub(super) async fn container(
    launcher: &Launcher,
    pod: &Pod,
    name: &str,
    dir: &Path,
    ip: IpAddr,
    since: Instant,
    image: &PreparedImage,
) -> Result<ContainerSetup, String> {
    let spec = spec_of(pod);
    let (container, mut env) = environment(launcher, pod, name, dir, ip, since).await?;
    let work_dir = container.working_dir.clone().filter(|dir| !dir.is_empty());
    if let Some(dir) = &work_dir {
        env.begin_in(dir);
    }
    let disks = &launcher.volumes.sources.disks;
    let space_of = |dir: &Path, file| disks.of_volume(namespace(pod), dir, file);
    let mut mounted = {
        let mut expanded = volumes::expanded(&container, &env)?;
        if !image.opens_files() {
            let mounts = expanded.to_mut().volume_mounts.iter_mut();
            mounts.for_each(|list| list.retain(|mount| !is_with_token(spec, &mount.name)));
        }
        volumes::mounts(dir, spec, &expanded, &space_of)?
    };
    mounted
        .mounts
        .extend(mounts_of_target(spec, name, dir, &space_of)?);
    let mut setup = ContainerSetup {
        args: env::arguments(&container, &env),
        mounted,
        space: disks.of_pods(namespace(pod)),
        stdin: (container.stdin == Some(true)).then_some(container.stdin_once == Some(true)),
        tty: container.tty == Some(true),
        limits: Limits::of(pod)?,
        settings: settings::sources(pod, &container)?,
        env,
        work_dir,
        container,
    };
    if let Some(launch) = &image.launch {
        setup.apply(launch);
    }
    if setup
        .container
        .command
        .as_ref()
        .is_some_and(|words| !words.is_empty())
    {
        image.application.complete_command(&mut setup.args);
    }
    Ok(setup)
}

/// Whether a volume has a token in it, and may not have been written.
fn is_with_token(spec: &PodSpec, volume: &str) -> bool {
    let mut volumes = spec.volumes.iter().flatten();
    volumes.any(|known| known.name == volume && Part::Tokens.has(known))
}

/// Whether a server may start before its token volumes are written: it mounts them whole, and none
/// of their sources can be missing.
pub(super) fn starts_without_tokens(spec: &PodSpec, name: &str) -> bool {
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
pub(super) fn fill_later(
    mounts: &mut [Mount],
    spec: &PodSpec,
    dir: &Path,
    populator: &Arc<dyn LazyPopulator>,
) {
    let volumes = spec.volumes.iter().flatten();
    for volume in volumes.filter(|volume| Part::Tokens.has(volume)) {
        let path = volume_dir(dir, &volume.name);
        for mount in mounts.iter_mut().filter(|mount| mount.host.path() == path) {
            mount.host = HostDir::filled(&path, populator.clone());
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
fn mounts_of_target(
    spec: &PodSpec,
    name: &str,
    dir: &Path,
    space_of: volumes::SpaceOf<'_>,
) -> Result<Vec<Mount>, String> {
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
    let mounted = volumes::mounts(dir, spec, &target, space_of)?;
    let mut mounts = mounted.mounts;
    mounts.extend(mounted.files);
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
            let mounts = mounts_of_target(&spec, name, Path::new("/pod"), &|_, _| None).unwrap();
            mounts.into_iter().map(|mount| mount.guest).collect()
        };
        assert_eq!(paths("debug"), ["/proc/1/root/var/cache"]);
        assert!(paths("alone").is_empty() && paths("main").is_empty());
        assert_eq!(find(&spec, "debug").unwrap().name, "debug");
    }
}
