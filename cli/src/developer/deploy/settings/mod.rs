//! Resolves the flags, the project's `euston.toml` and its edition into what the later steps read.

pub(crate) mod flags;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use euston_builder::adapter;
use euston_builder::project::{self, FILE, File, Project};
use euston_gateway::annotations::restricts;
use euston_project::values::{SecretReference, Sql, Variable};
use euston_project::{
    Adapter, Defaults, Edition, Events, Gateway, Mode, Protocol, ReleaseCommand, Sandbox, Worker,
};
use euston_spin::BucketScope;

use self::flags::DeployArgs;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);

/// A flag overrides its key, or the entry of the same name. Paths start at the current directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settings {
    /// The guest's file or manifest, or the directory of a site.
    pub(crate) path: PathBuf,
    /// The input of the build and of the image. With a project, a deployment replaces all settings of the application.
    pub(crate) project: Option<Project>,
    pub(crate) builds: bool,
    pub(crate) is_watched: bool,
    pub(crate) name: Option<String>,
    pub(crate) namespace: Option<String>,
    /// The kubeconfig context that the project names.
    pub(crate) context: Option<String>,
    pub(crate) repository: Option<String>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) edition: Edition,
    /// Some apply only to certain guests, which only the build shows.
    pub(crate) defaults: Defaults,

    pub(crate) adapter: Option<Adapter>,
    /// `None` unless the guest is the result of an adapter that has modes.
    pub(crate) mode: Option<Mode>,
    pub(crate) sandbox: Sandbox,
    pub(crate) sandbox_requests: Option<u64>,
    pub(crate) worker: bool,
    pub(crate) has_site: bool,
    /// The paths of `[files]`.
    pub(crate) files: Vec<String>,
    /// The variables that the image sets.
    pub(crate) image_env: BTreeMap<String, String>,
    pub(crate) args: Vec<String>,
    pub(crate) project_variables: Variables,
    /// They take precedence.
    pub(crate) flag_variables: Variables,
    /// Each has the path of its file as the name.
    pub(crate) secret_files: Vec<SecretReference>,
    /// Claims and their paths.
    pub(crate) volumes: Vec<(String, String)>,
    pub(crate) release: Option<ReleaseCommand>,
    pub(crate) workers: Vec<Worker>,

    pub(crate) port: Option<u16>,
    pub(crate) protocol: Option<Protocol>,
    pub(crate) node_port: Option<u16>,
    pub(crate) domains: Vec<String>,
    pub(crate) public: bool,
    pub(crate) gateway: Gateway,

    /// Without the edition's default, as is the next.
    pub(crate) rollout_check: bool,
    pub(crate) protect_event_paths: bool,
    pub(crate) events: Option<Events>,
    /// Annotations, by the name of the subscription or schedule.
    pub(crate) subscription_annotations: BTreeMap<String, BTreeMap<String, String>>,
    pub(crate) schedule_annotations: BTreeMap<String, BTreeMap<String, String>>,
    pub(crate) subjects: Vec<String>,
    pub(crate) consumer_group: Option<String>,

    pub(crate) scaling: Scaling,
    pub(crate) limits: Limits,
    pub(crate) stores: Stores,
}

/// The sources of the container's environment, whose files are read after the build.
#[derive(Clone, Debug, Default)]
pub(crate) struct Variables {
    /// Where their paths start.
    pub(crate) directory: PathBuf,
    pub(crate) env_files: Vec<PathBuf>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) spin: Vec<Variable>,
    pub(crate) secrets: Vec<SecretReference>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Scaling {
    pub(crate) replicas: Option<i32>,
    pub(crate) to_zero: Option<Duration>,
    pub(crate) min: Option<i32>,
    pub(crate) max: Option<i32>,
    pub(crate) requests_per_pod: Option<i32>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Limits {
    pub(crate) memory: Option<String>,
    pub(crate) cpu: Option<String>,
    pub(crate) request_timeout: Option<Duration>,
    pub(crate) requests_at_once: Option<u32>,
    pub(crate) grace_period: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stores {
    pub(crate) buckets: Vec<String>,
    pub(crate) bucket_scope: Option<BucketScope>,
    /// Whether the flag has changed it.
    pub(crate) has_scope_flag: bool,
    /// Labels of databases, and their directories.
    pub(crate) migrations: Vec<(String, PathBuf)>,
    pub(crate) sqlite: Vec<Sql>,
    /// Labels and their databases.
    pub(crate) databases: Vec<(String, String)>,
    /// The label of the database that takes each file's place.
    pub(crate) sqlite_files: BTreeMap<String, String>,
    pub(crate) local_data: bool,
    pub(crate) runtime_config_file: Option<PathBuf>,
}

impl Settings {
    /// Reads the `euston.toml` of the flags' path, if there is one.
    pub(crate) fn read(flags: &DeployArgs) -> anyhow::Result<Self> {
        let project = Project::find(&flags.path)?;
        if project.is_none() && project::is_site(&flags.path) {
            check_folder(flags)?;
        }
        Self::new(flags.clone(), project)
    }

    fn new(flags: DeployArgs, project: Option<Project>) -> anyhow::Result<Self> {
        let mut file = project
            .as_ref()
            .map(|one| one.file.clone())
            .unwrap_or_default();
        let directory = project
            .as_ref()
            .map(|one| one.directory.clone())
            .unwrap_or_default();
        let path = project
            .as_ref()
            .map_or(&flags.path, |one| &one.source)
            .clone();
        let mode = file
            .mode()
            .filter(|_| path == adapter::Output::of(&directory).wasm);
        let (stores, defaults) = (Stores::new(&flags, &file, &directory)?, file.defaults);
        let base = std::mem::take(&mut file.base);
        let repository = base
            .repository
            .as_deref()
            .map(flags::repository)
            .transpose();
        let repository = repository.map_err(|why| anyhow!("{FILE}: repository: {why}"))?;
        let of_edition = defaults
            .sandbox_requests
            .filter(|_| mode == Some(Mode::Handler));
        let or = |flag: Vec<String>, key| if flag.is_empty() { key } else { flag };
        file.gateway.https_only |= defaults.https_only;
        Ok(Self {
            path,
            builds: !flags.no_build,
            is_watched: flags.watch,
            name: flags.name.or(base.name),
            namespace: flags.namespace.or(base.namespace),
            context: base.context,
            repository: flags.repository.or(repository),
            timeout: flags.timeout.or(base.timeout),
            edition: file.edition,
            defaults,
            adapter: file.adapter,
            mode,
            sandbox: file.sandbox,
            sandbox_requests: flags
                .sandbox_requests
                .or(base.sandbox_requests)
                .or(of_edition),
            worker: file.worker,
            has_site: file.site.is_some(),
            files: file.files.into_iter().map(|(path, _)| path).collect(),
            image_env: file.image.env,
            args: or(flags.args, base.args),
            project_variables: Variables {
                directory,
                env_files: base.env_files,
                env: base.env,
                spin: base.variables,
                secrets: base.secrets,
            },
            flag_variables: Variables {
                directory: PathBuf::new(),
                env_files: flags.env_file,
                env: flags.env,
                spin: flags.variable,
                secrets: flags.secret,
            },
            volumes: merged(flags.volume, base.volumes, |(_, path)| path),
            secret_files: file.secret_files,
            release: file.release,
            workers: file.workers,
            port: flags.port.or(base.port),
            protocol: flags.protocol.or(file.protocol),
            node_port: flags.node_port.or(base.node_port),
            domains: or(flags.domain, base.domains),
            public: flags.public,
            gateway: file.gateway,
            rollout_check: base.rollout_check,
            protect_event_paths: file.protect_event_paths,
            events: base.events,
            subscription_annotations: file.subscription_annotations,
            schedule_annotations: file.schedule_annotations,
            subjects: file.subjects,
            consumer_group: file.consumer_group,
            scaling: Scaling {
                replicas: flags.replicas.or(base.replicas),
                to_zero: flags.scale_to_zero.or(base.scale_to_zero),
                min: base.replicas_min,
                max: base.replicas_max,
                requests_per_pod: base.requests_per_pod,
            },
            limits: Limits {
                memory: base.memory,
                cpu: base.cpu,
                request_timeout: base.request_timeout,
                requests_at_once: file.requests_at_once,
                grace_period: file.grace_period,
            },
            stores,
            project,
        })
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// With empty `keys`, there is no project.
    #[cfg(test)]
    pub(crate) fn example(keys: &str, flags: &str) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        if !keys.is_empty() {
            std::fs::write(dir.path().join(FILE), keys)?;
            std::fs::write(dir.path().join(euston_spin::MANIFEST_FILE), "")?;
        }
        let mut flags = DeployArgs::parse_flags(flags.split_whitespace())?;
        flags.path = dir.path().to_owned();
        Self::read(&flags)
    }
}

impl Stores {
    fn new(flags: &DeployArgs, file: &File, directory: &Path) -> anyhow::Result<Self> {
        let scripts = file.sqlite.iter().cloned().map(|sql| match sql {
            Sql::File { path, label } => Sql::File {
                path: directory.join(path),
                label,
            },
            statement => statement,
        });
        let migrations = file.migrations.iter();
        let config = file
            .runtime_config_file
            .as_ref()
            .map(|path| directory.join(path));
        let stores = Self {
            buckets: [&flags.bucket[..], &file.buckets].concat(),
            bucket_scope: flags.bucket_scope.or(file.bucket_scope),
            has_scope_flag: flags.bucket_scope.is_some() && flags.bucket_scope != file.bucket_scope,
            migrations: migrations
                .map(|(label, dir)| (label.clone(), directory.join(dir)))
                .collect(),
            sqlite: scripts.chain(flags.sqlite.clone()).collect(),
            databases: merged(
                flags.database.clone(),
                file.databases.clone(),
                |(label, _)| label,
            ),
            sqlite_files: file.sqlite_files.iter().cloned().collect(),
            local_data: flags.local_data || file.local_data,
            runtime_config_file: flags.runtime_config_file.clone().or(config),
        };
        ensure!(
            !stores.local_data
                || (stores.sqlite.is_empty()
                    && stores.databases.is_empty()
                    && stores.sqlite_files.is_empty()),
            "local data cannot be combined with SQL scripts, SQLite files or shared databases; see [stores] in {FILE}"
        );
        Ok(stores)
    }
}

/// The flags' entries, and then those of the project that have another name.
fn merged<T>(mut flags: Vec<T>, keys: Vec<T>, name: fn(&T) -> &String) -> Vec<T> {
    for entry in keys {
        if flags.iter().all(|other| name(other) != name(&entry)) {
            flags.push(entry);
        }
    }
    flags
}

/// Refuses the folder of a project's site. A copy without the project's settings needs a name, and no protection to lose.
fn check_folder(flags: &DeployArgs) -> anyhow::Result<()> {
    let (folder, written) = (
        flags.path.canonicalize()?,
        std::path::absolute(&flags.path)?,
    );
    // They differ for a link, and for `../dist`.
    for dir in folder.ancestors().chain(written.ancestors()) {
        let Some(Project { file, .. }) = Project::find(dir)? else {
            continue;
        };
        let site = file
            .site
            .as_ref()
            .and_then(|site| dir.join(&site.directory).canonicalize().ok());
        let overlaps =
            site.is_some_and(|site| folder.starts_with(&site) || site.starts_with(&folder));
        let is_private = file
            .gateway
            .annotations
            .iter()
            .any(|(key, value)| restricts(key, value));
        ensure!(
            !overlaps || flags.name.is_some() && !is_private,
            "{} has the site of the project {}, and would be deployed without the {} in its {FILE}; run `euston deploy {}`",
            flags.path.display(),
            file.name.as_deref().unwrap_or("around it"),
            if is_private {
                "authentication"
            } else {
                "settings"
            },
            dir.display()
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn settings(path: &Path, flags: &str) -> anyhow::Result<Settings> {
        let mut args = DeployArgs::parse_flags(flags.split_whitespace())?;
        args.path = path.to_owned();
        Settings::read(&args)
    }

    #[test]
    fn the_folder_of_a_projects_site_is_not_deployed_without_the_project() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let private = "gateway.password-secret = 'staff'";
        for (gateway, folder, flags, is_refused) in [
            ("", "web/dist", "", true),
            ("", "web/dist", "--name preview", false),
            (private, "web/dist", "--name preview", true),
            (private, "web/dist/admin", "", true),
            (private, "web", "", true),
            (private, "manual", "", false),
        ] {
            fs::write(
                dir.join(FILE),
                format!("name = 'shop'\nstatic.directory = 'web/dist'\n{gateway}"),
            )
            .unwrap();
            fs::create_dir_all(dir.join(folder)).unwrap();
            fs::write(dir.join(folder).join("index.html"), "").unwrap();
            let error = settings(&dir.join(folder), flags).err();
            assert_eq!(
                error.map(|error| error.to_string().contains("the project shop")),
                is_refused.then_some(true),
                "{folder} {flags}"
            );
        }
    }

    #[test]
    fn flags_override_keys_and_paths_start_at_the_file() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let file = "name = 'shop'\nsource = 'a.wasm'\nport = 81\ndomains = ['a.test']\n\
                    volumes = { '/a' = 'one', '/b' = 'two' }\nstores.sqlite = ['@a.sql']";
        fs::write(dir.join(FILE), file).unwrap();
        let flags = "--port 82 --domain b.test --volume three:/a --sqlite VACUUM";
        let args = settings(dir, flags).unwrap();
        assert_eq!((args.name.as_deref(), args.port), (Some("shop"), Some(82)));
        assert_eq!(args.path, dir.join("a.wasm"));
        assert_eq!(args.domains, ["b.test"]);
        assert_eq!(
            format!("{:?}", args.volumes),
            r#"[("three", "/a"), ("two", "/b")]"#
        );
        assert!(
            matches!(&args.stores.sqlite[..], [Sql::File { path, .. }, Sql::Statement(_)] if *path == dir.join("a.sql"))
        );
        assert!(settings(dir, "--local-data").is_err());
    }

    #[test]
    fn the_file_applies_to_its_directory_and_to_manifests_but_not_to_a_wasm_file() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        assert!(settings(dir, "").unwrap().project.is_none());
        assert!(settings(&dir.join(FILE), "").is_err());
        fs::write(dir.join(FILE), "name = 'shop'").unwrap();
        let error = settings(dir, "").unwrap_err().to_string();
        assert!(error.contains("needs `source"), "{error}");
        fs::write(dir.join("spin.toml"), "").unwrap();
        for (path, source, has_name) in [
            ("", "spin.toml", true),
            (FILE, "spin.toml", true),
            ("other.toml", "other.toml", true),
            ("a.wasm", "a.wasm", false),
        ] {
            let args = settings(&dir.join(path), "").unwrap();
            assert_eq!(
                (args.path, args.name.is_some()),
                (dir.join(source), has_name)
            );
        }
    }
}
