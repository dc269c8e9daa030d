//! A Wasm binary, a built project or a static site on this machine, checked and ready to push.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use bytes::Bytes;
use euston_builder::project::{self, FILE, INDEX_PAGE};
use euston_images::{Package, RunConfig};
use euston_interfaces::Export;
use euston_project::ImageConfig;
use euston_sandbox::ImageInfo;
use euston_spin::{MANIFEST_FILE, Project};

use super::check::{SpinReport, Verdict};
use super::files::Files;
use super::rules::RuleKinds;
use crate::common::output;
use crate::developer::spin_project;

/// The registry's limit for a blob. A larger file is rejected before it is read.
const FILE_BYTES_MAX: u64 = 512 << 20;

pub(crate) struct Source {
    /// Set for a Spin project.
    pub(crate) project: Option<Project>,
    /// Set for a Wasm binary that can run.
    pub(crate) info: Option<ImageInfo>,
    /// Whether it has a static site and no guest.
    pub(crate) is_only_site: bool,
    /// The files and directories of `[files]` and `[static]`.
    pub(crate) inputs: Vec<PathBuf>,
    /// The names of the files that its site publishes, if it has one.
    pub(crate) site_files: Option<BTreeSet<String>>,
    pub(crate) site_rules: Option<RuleKinds>,
    pub(super) package: Package,
    pub(super) spin: Option<SpinReport>,
    pub(super) verdict: Verdict,
}

impl Source {
    /// Loads a `.wasm` file, a Spin manifest, or a directory with a built project or a site. Needs no cluster.
    ///
    /// # Errors
    /// When it cannot be read or is malformed. A guest that cannot run has [`Self::problems`].
    pub(crate) async fn load(path: &Path) -> anyhow::Result<Self> {
        // A Spin project has its own files.
        let project = match is_spin_project(path) && !path.ends_with(FILE) {
            true => None,
            false => project::Project::find(path)?,
        };
        Self::load_with(path, project.as_ref(), Vec::new()).await
    }

    /// The same for a path whose project is known. No directory contributes the `private` files.
    pub(crate) async fn load_with(
        path: &Path,
        project: Option<&project::Project>,
        private: Vec<PathBuf>,
    ) -> anyhow::Result<Self> {
        project.map_or(Ok(()), euston_builder::server_code::check_project)?;
        let (guest, files) = match project {
            Some(one) => (one.guest(), Files::of_project(one)),
            None if project::is_site(path) => (None, Files::of_site(path)?),
            None => (Some(path), Files::default()),
        };
        let guest = match guest {
            Some(path) if files.is_empty() => return Self::load_guest(path).await,
            Some(path) => {
                ensure!(
                    !is_spin_project(path) || files.config.is_none(),
                    "[image] does not apply to a Spin application"
                );
                ensure!(
                    !is_spin_project(path),
                    "[files] and [static] do not apply to a Spin application; use `files` in {MANIFEST_FILE}"
                );
                Some(Self::load_guest(path).await?)
            }
            None => None,
        };
        let files = files.without(private);
        tokio::task::spawn_blocking(move || Self::with_files(guest, &files)).await?
    }

    fn with_files(guest: Option<Self>, files: &Files) -> anyhow::Result<Self> {
        let (program, info, mut verdict) = match guest {
            Some(guest) => (Some(guest.package), guest.info, guest.verdict),
            None => (None, None, Verdict::new(Vec::new(), Vec::new())),
        };
        let serves_http =
            |info: &ImageInfo| Export::HTTP.is_in(&info.exports) || info.is_resident();
        ensure!(
            !files.has_site() || info.as_ref().is_none_or(serves_http),
            "[static] requires a guest that handles HTTP requests, or none"
        );
        let packed = files.pack(program.is_some())?;
        verdict.warnings.extend(packed.warnings);
        let is_only_site = program.is_none();
        let path = files.config.as_ref().and_then(ImageConfig::program_path);
        let mut package = Package::with_named_program(program, path, packed.layers, &packed.roles)?;
        if let Some(config) = &files.config {
            package = package.with_run_config(&run_config(config));
        }
        Ok(Self {
            project: None,
            info,
            is_only_site,
            inputs: packed.inputs,
            site_files: packed.site_files,
            site_rules: packed.site_rules,
            package,
            spin: None,
            verdict,
        })
    }

    async fn load_guest(path: &Path) -> anyhow::Result<Self> {
        if is_spin_project(path) {
            let project = spin_project::load(path).await?;
            return tokio::task::spawn_blocking(|| Self::of_project(project)).await?;
        }
        let wasm = read(path).await?;
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        tokio::task::spawn_blocking(move || Self::of_wasm(&name, wasm)).await?
    }

    fn of_wasm(file_name: &str, wasm: Bytes) -> anyhow::Result<Self> {
        let (verdict, info) = Verdict::of_wasm(&wasm);
        let package = Package::wasm(file_name, wasm)?;
        Ok(Self {
            project: None,
            info,
            is_only_site: false,
            inputs: Vec::new(),
            site_files: None,
            site_rules: None,
            package,
            spin: None,
            verdict,
        })
    }

    fn of_project(project: Project) -> anyhow::Result<Self> {
        let package = Package::spin(&project)?;
        let spin = SpinReport::new(&project.app, |source| {
            project
                .content(source)
                .ok_or(std::io::ErrorKind::NotFound.into())
        });
        let mut verdict = spin.verdict();
        verdict.warnings.extend_from_slice(&project.warnings);
        Ok(Self {
            project: Some(project),
            info: None,
            is_only_site: false,
            inputs: Vec::new(),
            site_files: None,
            site_rules: None,
            package,
            spin: Some(spin),
            verdict,
        })
    }

    /// Why it cannot run; empty if it can.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.verdict.problems.clone()
    }

    /// What may fail once it runs.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.verdict.warnings.clone()
    }

    /// The imports of all its components.
    pub(crate) fn imports(&self) -> Vec<String> {
        let components = self.spin.iter().flat_map(|spin| &spin.components);
        let binaries = components.filter_map(|component| component.binary.as_ref());
        let of_project = binaries.flat_map(|binary| &binary.contents.imports);
        let of_file = self.info.iter().flat_map(|info| &info.imports);
        of_project.chain(of_file).cloned().collect()
    }

    /// Has the registry remove the image once it is untagged and unused.
    pub(crate) fn auto_pruned(mut self) -> Self {
        self.package = self.package.auto_pruned();
        self
    }

    /// The same site, which is never a Spin project, in another image.
    pub(crate) fn with_site_package(&self, package: Package) -> Self {
        Self {
            project: None,
            info: self.info.clone(),
            is_only_site: self.is_only_site,
            inputs: self.inputs.clone(),
            site_files: self.site_files.clone(),
            site_rules: self.site_rules,
            package,
            spin: None,
            verdict: self.verdict.clone(),
        }
    }

    /// The image. Its digest does not depend on the time.
    pub(crate) fn package(&self) -> &Package {
        &self.package
    }
}

fn run_config(image: &ImageConfig) -> RunConfig {
    let mut config = RunConfig::default();
    config.entrypoint.clone_from(&image.entrypoint);
    config.cmd.clone_from(&image.cmd);
    config.env.extend(
        image
            .env
            .iter()
            .map(|(name, value)| format!("{name}={value}")),
    );
    config.working_dir = image.working_dir.clone().unwrap_or_default();
    config
}

pub(super) fn is_spin_project(path: &Path) -> bool {
    path.extension().is_some_and(|e| e == "toml") || path.join(MANIFEST_FILE).exists()
}

pub(super) async fn read(file: &Path) -> anyhow::Result<Bytes> {
    let metadata = tokio::fs::metadata(file).await?;
    if !metadata.is_file() {
        bail!(
            "it is not a file, or a directory with a {MANIFEST_FILE}, {FILE} or {INDEX_PAGE}; `euston init` sets up an existing project"
        );
    }
    if metadata.len() > FILE_BYTES_MAX {
        bail!(
            "it has {} and registries take at most {}",
            output::size(metadata.len()),
            output::size(FILE_BYTES_MAX)
        );
    }
    Ok(tokio::fs::read(file).await?.into())
}
