//! An image whose manifest has been read: choosing it from an index, and downloading its content.

use futures::future::BoxFuture;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use super::read::Reader;
use super::{ImageError, Inspected};
use crate::bundle::{self, Bundle, WASM_BYTES_MAX};
use crate::config::RunConfig;
use crate::contents::Contents;
use crate::files::Files;
use crate::layout::{CREATED, Descriptor, ImageConfig, Layout, LayoutError, Manifest, Parts};
use crate::rootfs::archive::LAYER_BYTES_MAX;
use crate::rootfs::{self, Builder, UnpackError};
use crate::{Digest, Package, Version, spin};

/// Manifests that are fetched while searching nested indexes.
const MANIFESTS_MAX: usize = 16;
/// A Spin image has a layer per file. Those up to this size are downloaded concurrently, into memory.
const SMALL_LAYER_BYTES: u64 = 256 << 10;
const CONCURRENT_DOWNLOADS: usize = 8;

/// The image manifests under a manifest or index, best first.
struct Candidates {
    top: Option<Manifest>,
    pending: Vec<Digest>,
    fetched: usize,
}

impl Candidates {
    fn under(top: Manifest) -> Self {
        Self {
            top: Some(top),
            pending: Vec::new(),
            fetched: 0,
        }
    }

    async fn next(&mut self, reader: &Reader) -> Result<Option<Manifest>, ImageError> {
        loop {
            let manifest = if let Some(top) = self.top.take() {
                top
            } else if let Some(digest) = self.pending.pop() {
                self.fetched += 1;
                if self.fetched > MANIFESTS_MAX {
                    let why = format!(
                        "none of the first {MANIFESTS_MAX} manifests of its index is usable"
                    );
                    return Err(reader.about.damaged(why));
                }
                reader.manifest(&Version::Digest(digest)).await?.1
            } else {
                return Ok(None);
            };
            match manifest.entries() {
                None => return Ok(Some(manifest)),
                Some(Ok(entries)) => self.pending.extend(entries.iter().rev()),
                Some(Err(error)) if self.pending.is_empty() => {
                    return Err(reader.about.layout(error));
                }
                Some(Err(_)) => {}
            }
        }
    }
}

/// An image that exists. Its manifest and configuration have been read, its layers have not.
#[derive(Clone)]
pub struct Found {
    pub(super) reader: Reader,
    digest: Digest,
    pub(super) manifest: Manifest,
    pub(super) parts: Parts,
    config: RunConfig,
}

impl std::fmt::Debug for Found {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Found")
            .field("image", &self.reader.about.reference)
            .field("digest", &self.digest)
            .finish_non_exhaustive()
    }
}

impl Found {
    /// Selects the first Wasm image under `top`. If there is none, the error is the best candidate's.
    pub(super) async fn select(
        reader: Reader,
        (digest, top): (Digest, Manifest),
    ) -> Result<Self, ImageError> {
        let (mut candidates, mut first_error) = (Candidates::under(top), None);
        while let Some(manifest) = candidates.next(&reader).await? {
            match Self::describe(&reader, &manifest).await {
                Ok((parts, config)) => {
                    return Ok(Self {
                        reader,
                        digest,
                        manifest,
                        parts,
                        config,
                    });
                }
                Err(error @ ImageError::Layout { .. }) => first_error = first_error.or(Some(error)),
                Err(error) => return Err(error),
            }
        }
        Err(first_error.unwrap_or_else(|| reader.about.layout(LayoutError::NotAnImage)))
    }

    async fn describe(
        reader: &Reader,
        manifest: &Manifest,
    ) -> Result<(Parts, RunConfig), ImageError> {
        let about = &reader.about;
        let parts = manifest.parts().map_err(|e| about.layout(e))?;
        let image = match &parts.config {
            Some(config) => serde_json::from_slice(&reader.document(config).await?)
                .map_err(|e| about.damaged(format!("its config cannot be read: {e}")))?,
            None => ImageConfig::default(),
        };
        if parts.layout == Layout::FileSystem {
            manifest
                .check_platform(&image)
                .map_err(|e| about.layout(e))?;
        }
        let programs = parts
            .program
            .iter()
            .map(|layer| (layer.size, WASM_BYTES_MAX));
        let layers = manifest
            .layers
            .iter()
            .map(|layer| (layer.size, LAYER_BYTES_MAX));
        if let Some((size, max)) = programs.chain(layers).find(|(size, max)| size > max) {
            return Err(about.damaged(format!(
                "a layer has {size} bytes and at most {max} are accepted"
            )));
        }
        Ok((parts, image.config))
    }

    /// The digest of what the name points to: the manifest's, or the index's.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// How the image is laid out.
    pub fn layout(&self) -> Layout {
        self.parts.layout
    }

    /// When it was pushed, RFC 3339, if the manifest says so.
    pub fn created(&self) -> Option<&str> {
        self.annotation(CREATED)
    }

    /// An annotation of its manifest.
    #[doc(hidden)]
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.manifest.annotations.get(key).map(String::as_str)
    }

    /// The layers of its file system that `other` does not have.
    #[doc(hidden)]
    pub fn files_not_in(&self, other: &Package) -> FoundFiles {
        let (mut layers, known) = (self.parts.files.clone(), other.blobs());
        layers.retain(|layer| {
            known
                .iter()
                .all(|blob| blob.descriptor.digest != layer.digest)
        });
        FoundFiles {
            reader: self.reader.clone(),
            digest: self.digest,
            layers,
        }
    }

    /// Whether [`Found::fetch`] returns the whole image: one binary, without files or parameters.
    pub fn is_single_file(&self) -> bool {
        self.parts.spin.is_none()
            && self.parts.files.is_empty()
            && self.config == RunConfig::default()
    }

    /// Downloads the image into the empty directory `dir`. After an error, discard the directory.
    ///
    /// # Errors
    /// When the download fails, a digest does not match, the content is malformed or exceeds a
    /// limit, or the image has no Wasm program.
    pub async fn unpack(&self, dir: &Path) -> Result<Bundle, ImageError> {
        self.unpack_beside(dir, None, &|_, _| {}).await
    }

    /// The same, but links the layers that `base` has. The registry is not asked whether the caller may read those, so `base` must
    /// come from the same repository. `on_program` gets a downloaded and verified program and its size, if the image also has files.
    ///
    /// # Errors
    /// As [`Found::unpack`].
    pub async fn unpack_beside(
        &self,
        dir: &Path,
        base: Option<&Bundle>,
        on_program: &(dyn Fn(File, u64) + Sync),
    ) -> Result<Bundle, ImageError> {
        let reader = &self.reader;
        let is_spin = match &self.parts.spin {
            Some(description) => self.unpack_spin(description, dir).await?,
            None => false,
        };
        if !is_spin {
            self.unpack_files(dir, base.map(|base| &*base.dir), on_program)
                .await?;
        }
        let (dir, config) = (dir.to_owned(), self.config.clone());
        let seal = move || {
            let bundle = Bundle::seal(&dir, config).map_err(|error| match error.kind() {
                std::io::ErrorKind::InvalidData => UnpackError::Invalid(error.to_string()),
                _ => UnpackError::Write(error),
            })?;
            if bundle.spin().is_none()
                && !bundle.is_only_site()
                && bundle.programs().is_empty()
                && !dir.join(bundle::PROGRAM).exists()
            {
                return Err(LayoutError::NoFile.into());
            }
            Ok(bundle)
        };
        reader.blocking(seal).await
    }

    /// Returns false for one Wasm layer with an empty description, which is a plain program.
    #[inline(never)]
    fn unpack_spin<'a>(
        &'a self,
        description: &'a Descriptor,
        dir: &'a Path,
    ) -> BoxFuture<'a, Result<bool, ImageError>> {
        Box::pin(async move {
            let reader = &self.reader;
            let description = reader.document(description).await?;
            if self.parts.program.is_some() && description.trim_ascii() == b"{}" {
                return Ok(false);
            }
            let dir = dir.to_owned();
            let mut unpacker = reader
                .blocking(move || spin::Unpacker::new(&description, &dir))
                .await?;
            let needed = unpacker.needed(&self.manifest.layers).into_iter();
            let (small, large): (Vec<_>, Vec<_>) =
                needed.partition(|layer| layer.size <= SMALL_LAYER_BYTES);
            for batch in small.chunks(CONCURRENT_DOWNLOADS) {
                let downloads: Vec<_> = batch.iter().map(|layer| reader.document(layer)).collect();
                let (layers, contents) = (
                    batch.to_vec(),
                    futures::future::try_join_all(downloads).await?,
                );
                let add = move || {
                    for (layer, content) in layers.iter().zip(contents) {
                        unpacker.add(layer, &mut &content[..])?;
                    }
                    Ok(unpacker)
                };
                unpacker = reader.blocking(add).await?;
            }
            for layer in large {
                let descriptor = layer.clone();
                let add = move |content: &mut dyn Read| {
                    unpacker.add(&descriptor, content).map(|()| unpacker)
                };
                unpacker = reader.open(&layer, add).await?;
            }
            reader.blocking(move || unpacker.finish()).await?;
            Ok(true)
        })
    }

    #[inline(never)]
    fn unpack_files<'a>(
        &'a self,
        dir: &'a Path,
        base: Option<&'a Path>,
        on_program: &'a (dyn Fn(File, u64) + Sync),
    ) -> BoxFuture<'a, Result<(), ImageError>> {
        Box::pin(async move {
            let reader = &self.reader;
            let builder = new_builder(reader, dir.to_owned()).await?;
            let program = self.parts.program.clone();
            let is_linked = (base.zip(program.as_ref()))
                .is_some_and(|(base, layer)| rootfs::reuse::link_program(base, layer, dir));
            let download = async {
                if let Some(layer) = program.as_ref().filter(|_| !is_linked) {
                    let file = download_to(reader, layer, dir.join(bundle::PROGRAM)).await?;
                    if !self.parts.files.is_empty() {
                        on_program(file, layer.size);
                    }
                }
                Ok(())
            };
            // Neither cancels the other, whose thread could still create files while the directory is removed.
            let (downloaded, builder) = tokio::join!(
                download,
                apply_layers(reader, &self.parts.files, builder, base)
            );
            let builder = downloaded.and(builder)?;
            let (dir, config) = (dir.to_owned(), self.config.clone());
            let write = move || {
                builder.write(&dir.join(bundle::ROOT))?;
                if let Some(layer) = &program {
                    return builder.record(&dir, layer).map_err(UnpackError::Write);
                }
                match builder.bare_program {
                    Some(file) => fs::rename(builder.path(file), dir.join(bundle::PROGRAM))
                        .map_err(UnpackError::Write),
                    None => spin::convert_file_system(&dir, &config),
                }
            };
            reader.blocking(write).await
        })
    }

    /// Writes the default program and returns its size in bytes. After an error, discard what was
    /// written. Dropping the future cancels the download.
    ///
    /// # Errors
    /// As [`Found::unpack`], and when the image has no single default program.
    pub async fn fetch<W: Write + Send + 'static>(
        &self,
        mut into: W,
    ) -> Result<(W, u64), ImageError> {
        let reader = &self.reader;
        let copy =
            move |wasm: &mut dyn Read| rootfs::copy(wasm, &mut into).map(|size| (into, size));
        if let Some(layer) = &self.parts.program {
            return reader.open(layer, copy).await;
        }
        let dir = tempfile::tempdir().map_err(|e| reader.about.damaged(e))?;
        let bundle = self.unpack(dir.path()).await?;
        let read = move || {
            let _dir = dir;
            if let Some(spin) = bundle.spin() {
                return match &spin.app().components[..] {
                    [only] => {
                        copy(&mut &spin.read_wasm(&only.source).map_err(UnpackError::Read)?[..])
                    }
                    several => Err(LayoutError::SeveralPrograms(several.len()).into()),
                };
            }
            let program = bundle
                .default_program()
                .map_err(|e| UnpackError::Invalid(e.to_string()))?;
            copy(&mut File::open(program).map_err(UnpackError::Read)?)
        };
        reader.blocking(read).await
    }

    /// Fetches the program and reads what it imports and exports.
    ///
    /// # Errors
    /// As [`Found::fetch`], and when the program is not Wasm.
    pub async fn inspect(&self) -> Result<Inspected, ImageError> {
        let (wasm, size) = self.fetch(Vec::new()).await?;
        let about = &self.reader.about;
        let contents = Contents::read(&wasm).map_err(|e| about.damaged(e))?;
        Ok(Inspected {
            reference: about.reference.clone(),
            digest: self.digest,
            layout: self.layout(),
            size,
            created: self.created().map(str::to_owned),
            contents,
        })
    }
}

/// Returns the new file, opened for reading.
async fn download_to(
    reader: &Reader,
    layer: &Descriptor,
    path: PathBuf,
) -> Result<File, ImageError> {
    let store = move |content: &mut dyn Read| {
        let mut file = File::create_new(&path).map_err(UnpackError::Write)?;
        rootfs::copy(content, &mut file)?;
        File::open(path).map_err(UnpackError::Write)
    };
    reader.open(layer, store).await
}

async fn new_builder(reader: &Reader, scratch: PathBuf) -> Result<Builder, ImageError> {
    reader.blocking(move || Builder::new_in(&scratch)).await
}

async fn apply_layers(
    reader: &Reader,
    layers: &[Descriptor],
    mut builder: Builder,
    base: Option<&Path>,
) -> Result<Builder, ImageError> {
    for layer in layers {
        if let Some(base) = base {
            let (layer, base) = (layer.clone(), base.to_owned());
            let reuse = move || Ok((builder.reuse(&layer, &base)?, builder));
            let is_reused;
            (is_reused, builder) = reader.blocking(reuse).await?;
            if is_reused {
                continue;
            }
        }
        let descriptor = layer.clone();
        let apply =
            move |content: &mut dyn Read| builder.apply(&descriptor, content).map(|()| builder);
        builder = reader.open(layer, apply).await?;
    }
    Ok(builder)
}

/// An image of any platform, or an artifact, that is used for its files.
pub struct FoundFiles {
    reader: Reader,
    digest: Digest,
    layers: Vec<Descriptor>,
}

impl std::fmt::Debug for FoundFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FoundFiles")
            .field("image", &self.reader.about.reference)
            .field("digest", &self.digest)
            .finish_non_exhaustive()
    }
}

impl FoundFiles {
    pub(super) async fn select(
        reader: Reader,
        (digest, top): (Digest, Manifest),
    ) -> Result<Self, ImageError> {
        let manifest = Candidates::under(top).next(&reader).await?;
        let manifest = manifest.ok_or_else(|| reader.about.layout(LayoutError::NotAnImage))?;
        manifest.check_image().map_err(|e| reader.about.layout(e))?;
        Ok(Self {
            reader,
            digest,
            layers: manifest.layers,
        })
    }

    /// The digest of what the name points to.
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// Downloads the files into a new directory inside `parent`, and returns that directory.
    ///
    /// # Errors
    /// When the download fails, a digest does not match, or a layer is malformed or exceeds a limit.
    pub async fn unpack(&self, parent: &Path) -> Result<PathBuf, ImageError> {
        let builder = new_builder(&self.reader, parent.to_owned()).await?;
        let builder = apply_layers(&self.reader, &self.layers, builder, None).await?;
        let root = parent.join(bundle::ROOT);
        self.reader
            .blocking(move || builder.write(&root).map(|()| root))
            .await
    }

    /// Passes the files that remain after all layers to `into`, parents first.
    ///
    /// # Errors
    /// As [`FoundFiles::unpack`], and those of `into`.
    pub async fn fetch<F: Files>(&self, mut into: F) -> Result<F, ImageError> {
        let builder = new_builder(&self.reader, std::env::temp_dir()).await?;
        let builder = apply_layers(&self.reader, &self.layers, builder, None).await?;
        self.reader
            .blocking(move || builder.replay(&mut into).map(|()| into))
            .await
    }
}
