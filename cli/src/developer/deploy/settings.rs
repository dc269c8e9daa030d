//! Combines the flags with the project's `euston.toml`.

use anyhow::{anyhow, ensure};
use euston_builder::project::{self, FILE, Project};
use euston_gateway::annotations::restricts;
use euston_project::Mode;
use euston_project::values::Sql;

use super::args::{self, DeployArgs};
use super::process_mode;

impl DeployArgs {
    /// The flags, completed by the `euston.toml` of their path if there is one.
    pub(super) fn with_project(&self) -> anyhow::Result<Self> {
        match Project::find(&self.path)? {
            Some(project) => self.clone().merge(project),
            None if project::is_site(&self.path) => self.check_folder().map(|()| self.clone()),
            None => Ok(self.clone()),
        }
    }

    /// Refuses the folder of a project's site. A copy without the project's settings needs a name, and no protection to lose.
    fn check_folder(&self) -> anyhow::Result<()> {
        let (folder, written) = (self.path.canonicalize()?, std::path::absolute(&self.path)?);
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
                !overlaps || self.name.is_some() && !is_private,
                "{} has the site of the project {}, and would be deployed without the {} in its {FILE}; run `euston deploy {}`",
                self.path.display(),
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

    /// A flag overrides its key, or the entry of the same name. Variables are combined when their files are read.
    fn merge(mut self, project: Project) -> anyhow::Result<Self> {
        let (file, directory) = (project.file.base.clone(), &project.directory);
        let repository = file.repository.as_deref().map(args::repository).transpose();
        let repository = repository.map_err(|why| anyhow!("{FILE}: repository: {why}"))?;
        let config = file.runtime_config_file.map(|path| directory.join(path));
        self.path.clone_from(&project.source);
        self.name = self.name.or(file.name);
        self.namespace = self.namespace.or(file.namespace);
        self.repository = self.repository.or(repository);
        self.replicas = self.replicas.or(file.replicas);
        self.scale_to_zero = self.scale_to_zero.or(file.scale_to_zero);
        self.sandbox_requests = self.sandbox_requests.or(file.sandbox_requests);
        self.port = self.port.or(file.port);
        self.protocol = self.protocol.or(project.file.protocol);
        self.node_port = self.node_port.or(file.node_port);
        self.runtime_config_file = self.runtime_config_file.or(config);
        self.bucket_scope = self.bucket_scope.or(file.bucket_scope);
        self.timeout = self.timeout.or(file.timeout);
        self.local_data |= file.local_data;
        if self.domain.is_empty() {
            self.domain = file.domains;
        }
        if self.args.is_empty() {
            self.args = file.args;
        }
        self.bucket.extend(file.buckets);
        for (claim, path) in file.volumes {
            if self.volume.iter().all(|(_, other)| *other != path) {
                self.volume.push((claim, path));
            }
        }
        for (label, name) in file.databases {
            if self.database.iter().all(|(other, _)| *other != label) {
                self.database.push((label, name));
            }
        }
        let scripts = file.sqlite.into_iter().map(|sql| match sql {
            Sql::File { path, label } => Sql::File {
                path: directory.join(path),
                label,
            },
            statement => statement,
        });
        self.sqlite = scripts.chain(self.sqlite).collect();
        ensure!(
            !self.local_data
                || (self.sqlite.is_empty()
                    && self.database.is_empty()
                    && project.file.sqlite_files.is_empty()),
            "local data cannot be combined with SQL scripts, SQLite files or shared databases; see [stores] in {FILE}"
        );
        self.project = Some(project);
        if process_mode::of(&self) == Some(Mode::Process) {
            // Before a long build.
            process_mode::check(&self, true)?;
        }
        Ok(self)
    }

    /// The label of the database that takes each file's place.
    pub(super) fn sqlite_files(&self) -> std::collections::BTreeMap<&str, &str> {
        let files = self
            .project
            .iter()
            .flat_map(|project| &project.file.sqlite_files);
        files.map(|(path, label)| (&**path, &**label)).collect()
    }

    /// The kubeconfig context that the project names.
    pub(super) fn context(&self) -> Option<&str> {
        self.project.as_ref()?.file.context.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    fn settings(path: &Path, flags: &str) -> anyhow::Result<DeployArgs> {
        let mut args = DeployArgs::parse_flags(flags.split_whitespace())?;
        args.path = path.to_owned();
        args.with_project()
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
        assert_eq!(args.domain, ["b.test"]);
        assert_eq!(
            format!("{:?}", args.volume),
            r#"[("three", "/a"), ("two", "/b")]"#
        );
        assert!(
            matches!(&args.sqlite[..], [Sql::File { path, .. }, Sql::Statement(_)] if *path == dir.join("a.sql"))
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
