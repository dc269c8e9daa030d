//! A Spin application with its pod's settings: the `SPIN_*` environment and the runtime configuration, as in SpinKube.

use crate::disk::on_disk;
use crate::error::ConfigResult;
use crate::host::resources::locate;
use cap_std::fs::Dir;
use euston_sandbox::Mount;
use euston_spin::{
    App, Component, ENV_COMPONENTS, ENV_INSTANCE_MEMORY, ENV_LISTEN_ADDR, RUNTIME_CONFIG_PATH,
    RuntimeConfig, Variables,
};
use std::io::{self, ErrorKind};
use std::num::NonZeroU16;
use std::path::Path;
use std::sync::Arc;

/// The size limit of a Secret, which normally holds the file.
const RUNTIME_CONFIG_BYTES_MAX: u64 = 1 << 20;
/// Where admission mounts credentials that the manifest did not ask for.
const INJECTED_SECRETS: &str = "/var/run/secrets";

pub(super) struct Config {
    /// With the retained components only.
    pub(super) app: App,
    pub(super) variables: Variables,
    pub(super) runtime: RuntimeConfig,
    pub(super) port: Option<u16>,
    pub(super) instance_memory_bytes: Option<u64>,
}

pub(super) async fn read_runtime_config(mounts: Arc<[Mount]>) -> ConfigResult<Option<String>> {
    let read = move || {
        let (mount, path) = locate(&mounts, RUNTIME_CONFIG_PATH).ok_or(ErrorKind::NotFound)?;
        let dir = Dir::open_ambient_dir(mount.host.ready()?, cap_std::ambient_authority())?;
        let metadata = dir.metadata(Path::new(".").join(path))?;
        if !metadata.is_file() || metadata.len() > RUNTIME_CONFIG_BYTES_MAX {
            return Err(io::Error::other(
                "it is not a file of at most 1 MiB; mount it with subPath",
            ));
        }
        dir.read_to_string(path)
    };
    match on_disk(read).await? {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {RUNTIME_CONFIG_PATH}: {error}").into()),
    }
}

impl Config {
    /// `is_pod_name` recognises the `HOSTNAME` that every container gets.
    pub(super) fn new(
        app: &App,
        env: &[(String, String)],
        runtime_config: Option<&str>,
        is_pod_name: impl Fn(&str) -> bool,
    ) -> ConfigResult<Self> {
        let get = |name: &str| {
            env.iter()
                .rfind(|(known, _)| known == name)
                .map(|(_, value)| value.clone())
        };
        let app = app.retain(&get(ENV_COMPONENTS).unwrap_or_default())?;
        let port = get(ENV_LISTEN_ADDR).map(|address| {
            let port = address
                .rsplit_once(':')
                .and_then(|(_, port)| port.parse().ok());
            port.map(NonZeroU16::get)
                .ok_or_else(|| format!("{ENV_LISTEN_ADDR} is {address:?}; expected HOST:PORT"))
        });
        let memory = get(ENV_INSTANCE_MEMORY).map(|bytes| {
            bytes.parse().map_err(|_| {
                format!("{ENV_INSTANCE_MEMORY} is {bytes:?}; expected a number of bytes")
            })
        });
        let has_default = (app.variables.get("hostname")).is_some_and(|one| one.default.is_some());
        let variable = |name: &str| {
            get(name).filter(|value| !(name == "HOSTNAME" && has_default && is_pod_name(value)))
        };
        Ok(Self {
            variables: Variables::resolve(&app, variable)?,
            runtime: RuntimeConfig::parse(runtime_config.unwrap_or_default(), &app)?,
            port: port.transpose()?,
            instance_memory_bytes: memory.transpose()?,
            app,
        })
    }

    /// Whether the runtime configuration keeps one of the components' key-value stores in Redis.
    pub(super) fn has_redis_store(&self) -> bool {
        let mut labels = self.app.key_value_stores().into_iter();
        labels.any(|label| self.runtime.key_value_store(label).bucket().is_none())
    }

    /// A component's environment, overridden by the container's. The sources of variables are left out: the manifest
    /// decides which component can read each.
    pub(super) fn env(
        &self,
        component: &Component,
        container: &[(String, String)],
    ) -> Vec<(String, String)> {
        let is_for_host = |name: &str| {
            name.starts_with("SPIN_") || self.app.variables.contains_key(&name.to_ascii_lowercase())
        };
        let mut env = component.env.clone();
        env.extend(
            container
                .iter()
                .filter(|(name, _)| !is_for_host(name))
                .cloned(),
        );
        env.into_iter().collect()
    }

    /// The volumes that a component sees.
    pub(super) fn volumes(&self, component: &Component, mounts: &[Mount]) -> Vec<Mount> {
        let visible = |mount: &&Mount| self.is_for_guests(mount) && sees(component, mount);
        mounts.iter().filter(visible).cloned().collect()
    }

    /// The settings that have no effect on the components.
    pub(super) fn warnings(&self, mounts: &[Mount]) -> Vec<String> {
        let hidden = |mount: &&Mount| {
            self.is_for_guests(mount)
                && !self
                    .app
                    .components
                    .iter()
                    .any(|component| sees(component, mount))
        };
        let volumes = mounts.iter().filter(hidden).map(|mount| {
            format!(
                "no component can read the volume at {}: none has that directory or its parent in its files",
                mount.guest
            )
        });
        self.runtime
            .warnings
            .iter()
            .cloned()
            .chain(volumes)
            .collect()
    }

    /// The root holds the runtime configuration, and databases are opened by label only.
    fn is_for_guests(&self, mount: &Mount) -> bool {
        let path = Path::new(&mount.guest);
        let is_here = |label| {
            self.runtime.libsql_server(label).is_none()
                && Path::new(&self.runtime.database_path(label)).starts_with(path)
        };
        path != Path::new("/")
            && !path.starts_with(INJECTED_SECRETS)
            && !self.app.databases().into_iter().any(is_here)
    }
}

/// A component with files may serve everything that it can read, so it gets only volumes that replace one of its
/// directories or are directly in one. The root does not count, since every volume is there.
fn sees(component: &Component, mount: &Mount) -> bool {
    let volume = Path::new(&mount.guest);
    let parent = volume.parent().filter(|parent| *parent != Path::new("/"));
    let mut paths = (component.files.iter()).map(|file| Path::new("/").join(&file.path));
    component.files.is_empty() || paths.any(|path| path.starts_with(parent.unwrap_or(volume)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn configure(env: &[(&str, &str)]) -> (ConfigResult<Config>, Vec<(String, String)>) {
        let digest = format!("sha256:{}", "0".repeat(64));
        let source = json!({ "content_type": "application/wasm", "digest": digest });
        let trigger = |id: &str| json!({ "id": id, "trigger_type": "http", "trigger_config": { "component": id, "route": format!("/{id}") } });
        let app = json!({
            "spin_lock_version": 1,
            "variables": { "token": {}, "hostname": { "default": "shop.example.com" } },
            "triggers": [trigger("api"), trigger("web")],
            "components": [
                { "id": "api", "source": source, "env": { "A": "1", "B": "1" }, "metadata": { "databases": ["default"] } },
                { "id": "web", "source": source, "files": [{ "path": "assets/a.txt", "digest": digest }] },
            ],
        });
        let app = App::from_json(app.to_string().as_bytes()).unwrap();
        let env: Vec<_> = env
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned()))
            .collect();
        (Config::new(&app, &env, None, |name| name == "pod"), env)
    }

    #[test]
    fn components_see_no_secret_that_the_manifest_withholds() {
        let (config, env) = configure(&[("SPIN_VARIABLE_TOKEN", "x"), ("TOKEN", "y"), ("B", "2")]);
        let config = config.unwrap();
        let component = |id| config.app.component(id).unwrap();
        assert_eq!(
            config.env(component("api"), &env),
            [("A".into(), "1".into()), ("B".into(), "2".into())]
        );

        let paths = [
            "/",
            "/.spin",
            "/assets",
            "/data",
            "/var/run/secrets/kubernetes.io/serviceaccount",
        ];
        let mounts = paths.map(|guest| Mount {
            host: guest.into(),
            guest: guest.to_owned(),
            read_only: false,
        });
        assert_eq!(config.volumes(component("api"), &mounts), mounts[2..4]);
        assert_eq!(config.volumes(component("web"), &mounts), mounts[2..3]);

        assert!(config.warnings(&mounts).is_empty());
        let only_web = configure(&[("TOKEN", "x"), (ENV_COMPONENTS, "web")])
            .0
            .unwrap();
        let warnings = only_web.warnings(&mounts[2..]);
        assert!(
            matches!(&warnings[..], [one] if one.contains("at /data:")),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_volume_in_a_directory_of_files_is_visible() {
        let config = configure(&[("TOKEN", "x")]).0.unwrap();
        let mounts = ["/assets/secrets", "/other/secrets", "/secrets"].map(|guest| Mount {
            host: guest.into(),
            guest: guest.to_owned(),
            read_only: true,
        });
        let web = config.app.component("web").unwrap();
        assert_eq!(config.volumes(web, &mounts), mounts[..1]);
    }

    #[test]
    fn the_pods_name_does_not_override_a_default() {
        for (value, expected) in [("pod", "shop.example.com"), ("other", "other")] {
            let config = configure(&[("TOKEN", "x"), ("HOSTNAME", value)]).0.unwrap();
            assert_eq!(config.variables.expand("{{hostname}}").unwrap(), expected);
        }
    }

    #[test]
    fn an_invalid_setting_is_named() {
        for (name, value) in [
            (ENV_LISTEN_ADDR, "0.0.0.0"),
            (ENV_INSTANCE_MEMORY, "1Gi"),
            (ENV_COMPONENTS, "other"),
        ] {
            let error = configure(&[("TOKEN", "x"), (name, value)]).0.err().unwrap();
            assert!(error.to_string().contains(value), "{error}");
        }
    }
}
