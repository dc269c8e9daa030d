//! `kubectl cp` and similar clients. They run `tar` in the container, which a Wasm image does not
//! have, so the node emulates it on the container's files.
//!
//! kubectl sends (`k8s.io/kubectl/pkg/cmd/cp`):
//!
//! - `tar cf - PATH`, or with `--retries`, `sh -c "tar cf - PATH | tail -c+N"`;
//! - `tar [--no-same-permissions --no-same-owner] -xmf - [-C DIR]`;
//! - `test -d PATH`.
//!
//! Relative paths start at the root. Files are opened as the sandbox opens them, so a guest's
//! symlinks cannot lead out of a volume.

use super::show;
use crate::streams::live::LiveContainer;
use crate::streams::pipe::Pipe;
use cap_std::ambient_authority;
use cap_std::fs::{Dir, MetadataExt};
use euston_sandbox::space::Metered;
use euston_sandbox::{Mount, Output, StdStream};
use euston_streams::{CommandSession, Inbox, Outcome};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use tar::{EntryType, Header};
use tokio::runtime::Handle;
use tokio_util::io::SyncIoBridge;

/// The deepest directory nesting, so that guests cannot overflow the node's stack.
const DEPTH_MAX: usize = 64;
/// The exit code of tar when something went wrong.
const TAR_FAILED: i32 = 2;

/// A command that the node emulates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Task {
    /// `tar cf - PATH...`
    Pack {
        tar: Tar,
        paths: Vec<String>,
        /// Bytes to skip, because the client already has them.
        known: u64,
    },
    /// `tar xf -`
    Unpack(Tar),
    /// `test -d PATH`
    IsDir(String),
}

/// What making and reading an archive have in common.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tar {
    /// The base of relative paths (`-C`).
    dir: String,
    /// The archive is compressed (`z`).
    gzip: bool,
    /// Names are listed (`v`).
    verbose: bool,
}

/// Reads a command; `None` for one that is the image's own.
pub(super) fn parse(command: &[String]) -> Option<Task> {
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    match words[..] {
        ["test", "-d", path] => Some(Task::IsDir(path.to_owned())),
        ["tar", ref arguments @ ..] => parse_tar(arguments),
        ["sh", "-c", script] => {
            let (path, from) = script
                .strip_prefix("tar cf - ")?
                .rsplit_once(" | tail -c+")?;
            let from: u64 = from.parse().ok()?;
            Some(Task::Pack {
                tar: Tar::default(),
                paths: vec![unquoted(path)],
                known: from.saturating_sub(1),
            })
        }
        _ => None,
    }
}

/// Reads what follows `tar`, if the archive comes from the client or goes to it.
fn parse_tar(arguments: &[&str]) -> Option<Task> {
    let (mut tar, mut packs, mut paths) = (Tar::default(), None, Vec::new());
    let mut rest = arguments.iter().copied();
    let mut is_first = true;
    while let Some(word) = rest.next() {
        let letters = match word.strip_prefix('-') {
            Some("-no-same-permissions" | "-no-same-owner") => "",
            Some(letters) => letters,
            // The traditional syntax, without a dash.
            None if is_first => word,
            None => {
                paths.push(word.to_owned());
                continue;
            }
        };
        is_first = false;
        for letter in letters.chars() {
            match letter {
                'c' => packs = Some(true),
                'x' => packs = Some(false),
                'f' => {
                    if rest.next()? != "-" {
                        return None;
                    }
                }
                'C' => rest.next()?.clone_into(&mut tar.dir),
                'z' => tar.gzip = true,
                'v' => tar.verbose = true,
                // Ignored: owners, modes and modification times are not restored.
                'm' | 'p' => {}
                _ => return None,
            }
        }
    }
    match (packs?, paths.is_empty()) {
        (true, false) => Some(Task::Pack {
            tar,
            paths,
            known: 0,
        }),
        (false, true) => Some(Task::Unpack(tar)),
        _ => None,
    }
}

/// Removes shell quoting. Newer versions of kubectl put a word in single quotes, and escape its own
/// single quotes outside them.
fn unquoted(word: &str) -> String {
    let inner = word
        .strip_prefix('\'')
        .and_then(|word| word.strip_suffix('\''));
    inner.map_or_else(
        || word.to_owned(),
        |inner| inner.replace(r"'\''", "'").replace(r#"'"'"'"#, "'"),
    )
}

/// Runs the task, and sends its exit status to the client.
pub(super) async fn run(mut session: CommandSession, live: LiveContainer, task: Task) {
    let pipe = Pipe::default();
    let stdin = session.stdin.take();
    for mount in &*live.mounts {
        // A failure shows up later as missing files.
        let _ = mount.host.fill().await;
    }
    let work = {
        let (pipe, runtime) = (pipe.clone(), Handle::current());
        // Stops when the client disconnects, because its input and output then fail.
        tokio::task::spawn_blocking(move || {
            let done = perform(&task, &live.mounts, stdin, &pipe, &runtime);
            pipe.close();
            done
        })
    };
    let (work, ()) = tokio::join!(work, show(&session, &pipe, false));
    let outcome = match work {
        Ok(0) => Outcome::Success,
        Ok(code) => Outcome::Exit(code),
        Err(error) => Outcome::Failed(format!("error executing command in container: {error}")),
    };
    session.finish(&outcome).await;
}

/// Returns the exit code.
fn perform(
    task: &Task,
    mounts: &Arc<[Mount]>,
    stdin: Option<Inbox>,
    pipe: &Pipe,
    runtime: &Handle,
) -> i32 {
    let volumes = Volumes(mounts);
    let output = |stream| Printer {
        pipe: pipe.clone(),
        stream,
        runtime: runtime.clone(),
    };
    let done = match task {
        Task::IsDir(path) => return i32::from(!volumes.is_dir(path)),
        Task::Pack { tar, paths, known } => {
            let archive = SkipWriter {
                output: output(StdStream::Stdout),
                known: *known,
            };
            let told = told(tar, output(StdStream::Stderr));
            if tar.gzip {
                let mut archive = GzEncoder::new(archive, Compression::fast());
                let packed = volumes.pack(&tar.dir, paths, &mut archive, told);
                packed.and_then(|()| archive.finish().map(drop))
            } else {
                volumes.pack(&tar.dir, paths, archive, told)
            }
        }
        Task::Unpack(tar) => match stdin {
            Some(stdin) => {
                let input = SyncIoBridge::new_with_handle(stdin, runtime.clone());
                let told = told(tar, output(StdStream::Stdout));
                let faults = output(StdStream::Stderr);
                if tar.gzip {
                    volumes.unpack(&tar.dir, GzDecoder::new(input), told, faults)
                } else {
                    volumes.unpack(&tar.dir, input, told, faults)
                }
            }
            None => Err(io::Error::other("standard input is closed")),
        },
    };
    match done {
        Ok(()) => 0,
        Err(error) => {
            // Fails only if the client has disconnected.
            let _ = writeln!(output(StdStream::Stderr), "tar: {error}");
            TAR_FAILED
        }
    }
}

/// The destination of the verbose listing.
fn told(tar: &Tar, output: Printer) -> Box<dyn Write> {
    if tar.verbose {
        Box::new(output)
    } else {
        Box::new(io::sink())
    }
}

/// Writes into a pipe, and waits while it is full.
struct Printer {
    pipe: Pipe,
    stream: StdStream,
    runtime: Handle,
}

impl Write for Printer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pipe.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let mut room = self.pipe.room();
        while room == 0 {
            self.runtime.block_on(self.pipe.ready());
            room = self.pipe.room();
        }
        let taken = bytes.len().min(room);
        self.pipe.write(self.stream, &bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Skips the first bytes that are written.
struct SkipWriter<W> {
    output: W,
    known: u64,
}

impl<W: Write> Write for SkipWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.known == 0 {
            return self.output.write(bytes);
        }
        let known = usize::try_from(self.known).unwrap_or(usize::MAX);
        let skipped = known.min(bytes.len());
        self.known -= skipped as u64;
        Ok(skipped)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// An archive that is being written.
struct Packer<'a, W: Write> {
    volumes: &'a Volumes<'a>,
    archive: tar::Builder<W>,
    told: Box<dyn Write>,
}

impl<W: Write> Packer<'_, W> {
    /// Adds a file, directory or symlink of a volume, with the volumes that are mounted below it.
    /// Other file types are skipped. `path` is its path in the container, and `name` its name in
    /// the archive.
    fn add(
        &mut self,
        dir: &Dir,
        inner: &Path,
        (path, name): (&Path, &Path),
        depth: usize,
    ) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return Err(about(
                path,
                io::Error::other("directories are nested more than 64 deep"),
            ));
        }
        let at_root = inner.as_os_str().is_empty();
        let meta = if at_root {
            dir.dir_metadata()
        } else {
            dir.symlink_metadata(inner)
        };
        let meta = meta.map_err(|error| about(path, error))?;
        let mut header = Header::new_gnu();
        header
            .set_mode(euston_volumes::visible_mode(dir, Path::new(".").join(inner), &meta) & 0o777);
        header.set_mtime(u64::try_from(meta.mtime()).unwrap_or_default());
        header.set_size(0);
        let shown = if name.as_os_str().is_empty() {
            Path::new("./")
        } else {
            name
        };
        if meta.is_dir() {
            header.set_entry_type(EntryType::Directory);
            self.archive.append_data(&mut header, shown, io::empty())?;
            writeln!(self.told, "{}", shown.display())?;
            let listed = if at_root {
                dir.entries()
            } else {
                dir.read_dir(inner)
            };
            let volumes = self.volumes;
            let below = volumes.mounted_in(path);
            for entry in listed.map_err(|error| about(path, error))? {
                let file = entry?.file_name();
                if below.iter().all(|(mounted, _)| *mounted != file) {
                    let (path, name) = (path.join(&file), name.join(&file));
                    self.add(dir, &inner.join(&file), (&path, &name), depth + 1)?;
                }
            }
            for (file, mount) in below {
                let (path, name) = (path.join(&file), name.join(&file));
                let host = mount.host.ready().map_err(|error| about(&path, error))?;
                let dir = Dir::open_ambient_dir(host, ambient_authority())
                    .map_err(|error| about(&path, error))?;
                self.add(&dir, Path::new(""), (&path, &name), depth + 1)?;
            }
            return Ok(());
        }
        if meta.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            let to = dir.read_link_contents(inner)?;
            self.archive.append_link(&mut header, shown, to)?;
        } else if meta.is_file() {
            let file = dir.open(inner).map_err(|error| about(path, error))?;
            // The file may grow while it is read; the header's size is what counts.
            let size = file.metadata()?.len();
            header.set_entry_type(EntryType::Regular);
            header.set_size(size);
            let bytes = Exactly { file, left: size };
            self.archive.append_data(&mut header, shown, bytes)?;
        } else {
            return Ok(());
        }
        writeln!(self.told, "{}", shown.display())
    }
}

/// What a container sees of the host's files.
struct Volumes<'a>(&'a [Mount]);

/// A path in a volume.
struct ResolvedPath<'a> {
    dir: Dir,
    inner: PathBuf,
    mount: &'a Mount,
}

impl Volumes<'_> {
    /// Finds the volume that a path of the container lies in.
    fn find(&self, path: &str) -> io::Result<ResolvedPath<'_>> {
        let path = normal(path)?;
        let found = self
            .0
            .iter()
            .filter_map(|mount| {
                let at = normal(&mount.guest).ok()?;
                let inner = path.strip_prefix(&at).ok()?.to_owned();
                Some((at.components().count(), inner, mount))
            })
            .max_by_key(|(depth, ..)| *depth);
        let (_, inner, mount) = found.ok_or_else(|| {
            let all: Vec<&str> = self.0.iter().map(|mount| mount.guest.as_str()).collect();
            let where_to = match all[..] {
                [] => "this container has none".to_owned(),
                _ => format!("this container has {}", all.join(", ")),
            };
            let path = path.display();
            io::Error::new(
                io::ErrorKind::NotFound,
                format!("/{path}: No such file or directory: only volumes can be copied from and to, and {where_to}"),
            )
        })?;
        let host = mount.host.ready().map_err(|error| about(&path, error))?;
        let dir = Dir::open_ambient_dir(host, ambient_authority())
            .map_err(|error| about(&path, error))?;
        Ok(ResolvedPath { dir, inner, mount })
    }

    fn is_dir(&self, path: &str) -> bool {
        self.find(path)
            .is_ok_and(|place| place.inner.as_os_str().is_empty() || place.dir.is_dir(&place.inner))
    }

    /// Writes an archive of files and directories. Relative paths begin at `dir`.
    fn pack(
        &self,
        dir: &str,
        paths: &[String],
        output: impl Write,
        told: Box<dyn Write>,
    ) -> io::Result<()> {
        let mut places = Vec::new();
        for path in paths {
            let full = if path.starts_with('/') {
                path.clone()
            } else {
                format!("{dir}/{path}")
            };
            let place = self.find(&full)?;
            let full = normal(&full)?;
            if !place.inner.as_os_str().is_empty() {
                let found = place.dir.symlink_metadata(&place.inner);
                found.map_err(|error| about(&full, error))?;
            }
            // Without the slash at the beginning, as tar does; kubectl expects it so.
            places.push((place, full, normal(path)?));
        }
        // Start only after all paths are found. Dropping an archive finishes it, and kubectl, which
        // may not wait for the exit code, takes an empty but complete archive for success.
        let mut packer = Packer {
            volumes: self,
            archive: tar::Builder::new(output),
            told,
        };
        for (place, full, name) in &places {
            packer.add(&place.dir, &place.inner, (full, name), 0)?;
        }
        packer.archive.into_inner()?.flush()
    }

    /// The volumes that are mounted right in a directory, by their names there.
    fn mounted_in(&self, dir: &Path) -> Vec<(OsString, &Mount)> {
        let mut found = Vec::new();
        for mount in self.0 {
            let Ok(path) = normal(&mount.guest) else {
                continue;
            };
            if let Some(name) = path.file_name().filter(|_| path.parent() == Some(dir)) {
                found.push((name.to_owned(), mount));
            }
        }
        found
    }

    /// Unpacks an archive. Like tar, reports failed entries to `faults` and continues.
    fn unpack(
        &self,
        dir: &str,
        input: impl Read,
        mut told: Box<dyn Write>,
        mut faults: impl Write,
    ) -> io::Result<()> {
        let mut archive = tar::Archive::new(input);
        let mut all_well = true;
        for entry in archive.entries()? {
            let mut entry = entry?;
            let name = entry.path()?.into_owned();
            let path = format!("{dir}/{}", name.display());
            match self.unpack_entry(&mut entry, &path) {
                Ok(()) => writeln!(told, "{}", name.display())?,
                Err(error) => {
                    all_well = false;
                    writeln!(faults, "tar: {}", about(&name, error))?;
                }
            }
        }
        // Stop at the archive's end, not the input's: clients of protocol v4 cannot close it.
        if all_well {
            Ok(())
        } else {
            Err(io::Error::other(
                "exiting with failure status due to previous errors",
            ))
        }
    }

    fn unpack_entry(&self, entry: &mut tar::Entry<'_, impl Read>, path: &str) -> io::Result<()> {
        let ResolvedPath { dir, inner, mount } = self.find(path)?;
        if mount.read_only {
            return Err(io::Error::new(
                io::ErrorKind::ReadOnlyFilesystem,
                format!("the volume at {} is read-only", mount.guest),
            ));
        }
        let _reserved = mount.host.reserve_path(&inner)?;
        let kind = entry.header().entry_type();
        if kind == EntryType::Directory {
            if !inner.as_os_str().is_empty() {
                dir.create_dir_all(&inner)?;
            }
            return Ok(());
        }
        if let Some(parent) = inner
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
        {
            dir.create_dir_all(parent)?;
        }
        // Replaced, not written into: a link there must not be followed.
        match dir.remove_file(&inner) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        match kind {
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                io::copy(
                    &mut Metered::file(entry, mount.host.space()),
                    &mut dir.create(&inner)?,
                )?;
                Ok(())
            }
            EntryType::Symlink => {
                let to = entry.link_name()?.unwrap_or_default().into_owned();
                // Any target is safe: symlinks are followed only within the volume.
                dir.symlink_contents(to, &inner)
            }
            _ => Err(io::Error::other(
                "only files, directories and symbolic links can be copied into a volume",
            )),
        }
    }
}

/// Reads exactly `left` bytes even if the file changes, padding with zeros.
struct Exactly<R> {
    file: R,
    left: u64,
}

impl<R: Read> Read for Exactly<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let most = usize::try_from(self.left)
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        let buffer = &mut buffer[..most];
        let mut read = self.file.read(buffer)?;
        if read == 0 {
            buffer.fill(0);
            read = most;
        }
        self.left -= read as u64;
        Ok(read)
    }
}

/// A path from the root, without the slash at the beginning.
fn normal(path: &str) -> io::Result<PathBuf> {
    let mut normal = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::Normal(name) => normal.push(name),
            Component::RootDir | Component::CurDir => {}
            _ => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("{path}: must not contain '..'"),
                ));
            }
        }
    }
    Ok(normal)
}

fn about(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests;
