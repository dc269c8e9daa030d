//! An image unpacked into a directory, and the choice of a program in it.
//!
//! ```text
//! DIR/bundle.json     execution parameters and a summary of the files
//! DIR/program.wasm    the Wasm layer, if the image has one
//! DIR/layers/         what a later image can reuse; optional
//! DIR/root/           the image's file system, or
//! DIR/spin/           a Spin application (see `spin`)
//! ```

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::config::{RunConfig, SearchPath};
use crate::layout::LayoutError;
use crate::roles::{FileRoles, RESERVED_DIRECTORY, RolesFile};
use crate::rootfs::WASM_MAGIC;
use crate::spin::SpinBundle;

const METADATA: &str = "bundle.json";
pub(crate) const PROGRAM: &str = "program.wasm";
pub(crate) const ROOT: &str = "root";
pub(crate) const SPIN: &str = "spin";
/// The largest program, and the largest blob of the built-in registry.
pub(crate) const WASM_BYTES_MAX: u64 = 512 << 20;
/// Programs that are listed. Any number can be run by name.
const LISTED_MAX: usize = 20;

/// Why a command cannot be run from an image.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProgramError {
    /// The image has no such file.
    #[error("{command:?} is not a file of the image; its Wasm programs are {programs:?}")]
    NotFound {
        /// The first word of the command line.
        command: String,
        /// The programs that it has.
        programs: Vec<String>,
    },
    /// The file is a script, a native program or data.
    #[error("{0:?} is not a Wasm binary; scripts and native programs cannot be run")]
    NotWasm(String),
    /// runwasi's `FILE#FUNCTION`.
    #[error("{0:?} names an exported function; only the default entry point can be run")]
    Function(String),
    /// No program, no unique one, or too large a one.
    #[error(transparent)]
    Layout(#[from] LayoutError),
}

/// An unpacked image. Its methods read the disk and may block.
#[derive(Debug)]
pub struct Bundle {
    pub(crate) dir: PathBuf,
    metadata: Metadata,
    spin: Option<SpinBundle>,
    roles: FileRoles,
    /// See [`RolesFile::program`].
    program_name: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Metadata {
    config: RunConfig,
    summary: Summary,
}

/// What a walk over the directory finds.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Summary {
    bytes: u64,
    has_program_layer: bool,
    /// Files, links and empty directories of the root file system.
    leaves: u64,
    /// Guest paths of its Wasm binaries, sorted.
    programs: Vec<PathBuf>,
}

impl Summary {
    /// If the programs are `known`, no other file is opened.
    fn of(dir: &Path, known: Option<&[PathBuf]>) -> io::Result<Self> {
        let (mut summary, mut inodes) = (Self::default(), HashSet::new());
        summary.has_program_layer = dir.join(PROGRAM).exists();
        let root = dir.join(ROOT);
        let parts = [PROGRAM, ROOT, SPIN].map(|name| dir.join(name));
        let mut pending = Vec::new();
        for path in parts.into_iter().filter(|path| path.exists()) {
            pending.push((path.symlink_metadata()?, path));
        }
        while let Some((metadata, path)) = pending.pop() {
            let before = pending.len();
            if metadata.is_dir() {
                for entry in fs::read_dir(&path)? {
                    let entry = entry?;
                    pending.push((entry.metadata()?, entry.path()));
                }
                pending[before..].sort_by(|(_, a), (_, b)| b.as_os_str().cmp(a.as_os_str()));
            }
            let is_new_file = metadata.is_file() && inodes.insert(metadata.ino());
            if is_new_file {
                summary.bytes += metadata.len();
            }
            if let Ok(inner) = path.strip_prefix(&root)
                && path != root
            {
                summary.leaves += u64::from(pending.len() == before);
                let listed = summary.programs.len() < LISTED_MAX && inner.to_str().is_some();
                let may_be = known.is_none_or(|known| known.iter().any(|one| one == inner));
                if is_new_file && listed && may_be && is_wasm(&path) {
                    summary.programs.push(inner.to_owned());
                }
            }
        }
        Ok(summary)
    }
}

fn is_wasm(path: &Path) -> bool {
    let mut magic = [0; 4];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut magic));
    read.is_ok() && magic == WASM_MAGIC
}

/// The host path of the regular file that `command` names in the file system at `root`.
pub(crate) fn find_file(root: &Path, command: &str, search: &SearchPath) -> Option<PathBuf> {
    let root = root.canonicalize().ok()?;
    search.candidates(command).find_map(|candidate| {
        let mut inner = PathBuf::new();
        for component in candidate.components() {
            match component {
                Component::Normal(name) => inner.push(name),
                Component::ParentDir => drop(inner.pop()),
                _ => {}
            }
        }
        let real = root.join(inner).canonicalize().ok()?;
        (real.starts_with(&root) && real.is_file()).then_some(real)
    })
}

impl Bundle {
    /// Completes a directory into which an image was written.
    pub(crate) fn seal(dir: &Path, config: RunConfig) -> io::Result<Self> {
        let metadata = Metadata {
            config,
            summary: Summary::of(dir, None)?,
        };
        fs::write(dir.join(METADATA), serde_json::to_vec(&metadata)?)?;
        Self::with(dir, metadata)
    }

    /// Opens a directory that [`Found::unpack`](crate::Found::unpack) filled. It may have been moved.
    ///
    /// # Errors
    /// When it cannot be read, or files are missing or truncated, as after a power failure.
    pub fn open(dir: &Path) -> io::Result<Self> {
        let metadata: Metadata = serde_json::from_slice(&fs::read(dir.join(METADATA))?)?;
        if Summary::of(dir, Some(&metadata.summary.programs))? != metadata.summary {
            return Err(io::Error::other(
                "files of the unpacked image are missing or truncated",
            ));
        }
        Self::with(dir, metadata)
    }

    /// The same bundle after its directory was renamed. Unlike [`Self::open`], it does not check each file.
    ///
    /// # Errors
    /// When it cannot be read.
    #[doc(hidden)]
    pub fn moved_to(self, dir: &Path) -> io::Result<Self> {
        Self::with(dir, self.metadata)
    }

    fn with(dir: &Path, metadata: Metadata) -> io::Result<Self> {
        let dir = dir.canonicalize()?;
        let spin = Some(dir.join(SPIN)).filter(|dir| dir.exists());
        let spin = spin.map(SpinBundle::open).transpose()?;
        let RolesFile { roles, program } = RolesFile::read(&dir.join(ROOT))?;
        Ok(Self {
            roles,
            program_name: program,
            dir,
            metadata,
            spin,
        })
    }

    /// The image's execution parameters.
    pub fn config(&self) -> &RunConfig {
        &self.metadata.config
    }

    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.metadata.summary.bytes
    }

    /// The Spin application, if the image is one.
    pub fn spin(&self) -> Option<&SpinBundle> {
        self.spin.as_ref()
    }

    /// How the node uses the image's directories.
    #[doc(hidden)]
    pub fn roles(&self) -> &FileRoles {
        &self.roles
    }

    /// Whether it is a static site without a program.
    #[doc(hidden)]
    pub fn is_only_site(&self) -> bool {
        self.roles.site.is_some()
            && !self.metadata.summary.has_program_layer
            && self.program_files().next().is_none()
    }

    /// Wasm binaries of a static site are for browsers.
    fn program_files(&self) -> impl Iterator<Item = &PathBuf> {
        let programs = self.metadata.summary.programs.iter();
        programs.filter(|path| !path.starts_with(RESERVED_DIRECTORY))
    }

    /// The directory with the image's file system; `None` if it has nothing besides one program.
    /// It must not be modified.
    pub fn root(&self) -> Option<PathBuf> {
        let summary = &self.metadata.summary;
        let own = u64::from(!summary.has_program_layer && summary.programs.len() == 1);
        (summary.leaves > own).then(|| self.dir.join(ROOT))
    }

    /// Guest paths of the first Wasm binaries of the file system.
    pub fn programs(&self) -> Vec<String> {
        self.program_files()
            .map(|path| format!("/{}", path.display()))
            .chain(self.program_name.clone())
            .collect()
    }

    /// The host path of the program that the first word of a command line names. `None` if the
    /// word only serves as `argv[0]` of the default program: any word does so for an image that is
    /// one program, and otherwise a word that does not look like a path. If the image names its Wasm layer, only
    /// that name does, in any directory.
    ///
    /// # Errors
    /// When it names a missing file, or one that cannot be run.
    pub fn find(
        &self,
        command: &str,
        search: &SearchPath,
    ) -> Result<Option<PathBuf>, ProgramError> {
        let command = command.strip_suffix("#_start").unwrap_or(command);
        if command.contains(".wasm#") {
            return Err(ProgramError::Function(command.to_owned()));
        }
        if let Some(file) = find_file(&self.dir.join(ROOT), command, search) {
            return runnable(file, command).map(Some);
        }
        if let Some(own) = &self.program_name
            && Path::new(own).file_name() != Path::new(command).file_name()
        {
            return Err(self.not_found(command));
        }
        let is_path = command.ends_with(".wasm") || (command.contains('/') && command != "/");
        if is_path && self.root().is_some() && !self.metadata.summary.has_program_layer {
            return Err(self.not_found(command));
        }
        Ok(None)
    }

    /// The program that runs unless a pod names another: the Wasm layer, the file that the
    /// image's command line names, or the only Wasm binary.
    ///
    /// # Errors
    /// When there is no such program.
    pub fn default_program(&self) -> Result<PathBuf, ProgramError> {
        let Metadata { config, summary } = &self.metadata;
        if summary.has_program_layer {
            return runnable(self.dir.join(PROGRAM), PROGRAM);
        }
        let search = config.search_path(None, None);
        for (index, word) in config.command_line(&[], &[]).iter().enumerate() {
            let names_wasm = word.ends_with(".wasm");
            if index > 0 && !names_wasm {
                continue;
            }
            match self.find(word, &search) {
                Ok(Some(program)) => return Ok(program),
                Ok(None) if names_wasm => return Err(self.not_found(word)),
                Err(error) if names_wasm || config.has_entrypoint() => return Err(error),
                // A `Cmd` without an `Entrypoint` may consist of arguments only.
                _ => {}
            }
        }
        // Object files and shared libraries are Wasm too, so names with the suffix come first.
        let has_suffix = |path: &&PathBuf| path.extension().is_some_and(|e| e == "wasm");
        let mut programs: Vec<_> = self.program_files().filter(has_suffix).collect();
        if programs.is_empty() || summary.programs.len() == LISTED_MAX {
            programs = self.program_files().collect();
        }
        match programs[..] {
            [] => Err(LayoutError::NoFile.into()),
            [only] => runnable(self.dir.join(ROOT).join(only), &only.to_string_lossy()),
            _ => Err(LayoutError::SeveralFiles.into()),
        }
    }

    /// The program and `argv` for a container's `command` and `args`. If no word names the
    /// program, `argv` begins with `image_name`.
    ///
    /// # Errors
    /// As [`Bundle::find`] and [`Bundle::default_program`].
    pub fn launch(
        &self,
        image_name: &str,
        command: &[String],
        args: &[String],
        search: &SearchPath,
    ) -> Result<(PathBuf, Vec<String>), ProgramError> {
        let mut argv = self.config().command_line(command, args);
        let first = argv.first().map_or("", String::as_str);
        let program = match self.find(first, search) {
            Ok(Some(program)) => return Ok((program, argv)),
            Ok(None) if self.program_name.is_some() => return Ok((self.default_program()?, argv)),
            Err(error) if !command.is_empty() || matches!(error, ProgramError::Function(_)) => {
                return Err(error);
            }
            _ => self.default_program()?,
        };
        let cmd_names_layer = args.is_empty() && first.ends_with(".wasm");
        if command.is_empty() && !self.config().has_entrypoint() && !cmd_names_layer {
            argv.insert(0, image_name.to_owned());
        }
        Ok((program, argv))
    }

    fn not_found(&self, command: &str) -> ProgramError {
        ProgramError::NotFound {
            command: command.chars().take(200).collect(),
            programs: self.programs(),
        }
    }
}

fn runnable(file: PathBuf, name: &str) -> Result<PathBuf, ProgramError> {
    if !is_wasm(&file) {
        return Err(ProgramError::NotWasm(name.to_owned()));
    }
    if file
        .metadata()
        .is_ok_and(|file| file.len() > WASM_BYTES_MAX)
    {
        return Err(LayoutError::TooLarge(WASM_BYTES_MAX).into());
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Files other than `*.txt` are Wasm binaries.
    fn bundle(files: &str, config: &Value) -> (tempfile::TempDir, Bundle) {
        let dir = tempfile::tempdir().unwrap();
        for name in files.split_whitespace() {
            let path = dir.path().join(ROOT).join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(
                path,
                if name.ends_with(".txt") {
                    b"text"
                } else {
                    WASM_MAGIC
                },
            )
            .unwrap();
        }
        let bundle = Bundle::seal(dir.path(), RunConfig::deserialize(config).unwrap()).unwrap();
        (dir, bundle)
    }

    #[test]
    fn a_named_wasm_layer_is_started_only_by_its_name() {
        let (_dir, mut bundle) = bundle("../program.wasm", &json!({"Cmd": ["./shop", "x"]}));
        bundle.program_name = Some("/app/shop".to_owned());
        let search = bundle.config().search_path(None, None);
        for (args, expect) in [
            ("", "./shop x"),
            ("/bin/shop y", "/bin/shop y"),
            ("y", "app:v1 y"),
        ] {
            let args = Vec::from_iter(args.split_whitespace().map(String::from));
            let (_, argv) = bundle.launch("app:v1", &[], &args, &search).unwrap();
            assert_eq!(argv.join(" "), expect);
        }
        let error = bundle.find("sh", &search).unwrap_err().to_string();
        assert!(error.ends_with(r#"programs are ["/app/shop"]"#), "{error}");
    }

    #[test]
    fn the_command_line_selects_the_program() {
        let words = |text: &str| -> Vec<_> { text.split_whitespace().map(String::from).collect() };
        let (many, layer) = ("a.wasm bin/b opt/c srv/d n.txt", "../program.wasm");
        let entry = json!({"Entrypoint": ["/a.wasm"], "Cmd": ["x"], "WorkingDir": "/srv"});
        let (cmd, none) = (json!({"Cmd": ["a.wasm", "x"]}), json!({}));
        for (files, config, command, args, expect) in [
            (many, &entry, "", "", "a.wasm: /a.wasm x"),
            (many, &entry, "b", "y", "b: b y"),
            (many, &entry, "./d", "", "d: ./d"),
            (many, &entry, "/../../opt/c", "", "c: /../../opt/c"),
            (many, &json!({"Env": ["PATH=/opt"]}), "c", "", "c: c"),
            (many, &entry, "serve", "", "a.wasm: serve"),
            (many, &entry, "/a.wasm#_start", "", "a.wasm: /a.wasm#_start"),
            (
                many,
                &entry,
                "/a.wasm#f",
                "",
                "default entry point can be run",
            ),
            (
                many,
                &entry,
                "/z.wasm",
                "",
                r#"["/a.wasm", "/bin/b", "/opt/c", "/srv/d"]"#,
            ),
            (many, &entry, "/n.txt", "", "native programs cannot be run"),
            (many, &cmd, "", "", "a.wasm: a.wasm x"),
            (many, &cmd, "", "/bin/b y", "b: /bin/b y"),
            (many, &cmd, "", "/n.txt", "a.wasm: app:v1 /n.txt"),
            (many, &none, "", "", "a.wasm: app:v1"),
            ("a.wasm b.wasm", &none, "", "", "names none of them"),
            ("b", &none, "", "y", "b: app:v1 y"),
            ("b", &none, "/any", "", "b: /any"),
            ("b", &entry, "", "", r#"programs are ["/b"]"#),
            (layer, &entry, "", "y", "program.wasm: /a.wasm y"),
            (layer, &cmd, "", "", "program.wasm: a.wasm x"),
        ] {
            let (_dir, bundle) = bundle(files, config);
            let search = bundle.config().search_path(None, None);
            let result = match bundle.launch("app:v1", &words(command), &words(args), &search) {
                Ok((file, argv)) => format!(
                    "{}: {}",
                    file.file_name().unwrap().display(),
                    argv.join(" ")
                ),
                Err(error) => error.to_string(),
            };
            assert!(result.ends_with(expect), "{result}; expected {expect}");
        }
    }

    #[test]
    fn a_truncated_file_is_detected_on_opening() {
        let (dir, bundle) = bundle("a.wasm n.txt", &json!({}));
        assert_eq!(Bundle::open(dir.path()).unwrap().bytes(), 8);
        fs::write(bundle.root().unwrap().join("n.txt"), "").unwrap();
        assert!(Bundle::open(dir.path()).is_err());
    }
}
