//! The capabilities of an image, read from its layers without writing to disk.

use std::collections::HashMap;
use std::io::Read;

use euston_interfaces::any_version;
use euston_interfaces::policy::Capabilities;
use euston_spin::{App, Content, Inherit};

use super::{Found, ImageError};
use crate::contents::Contents;
use crate::layout::Descriptor;
use crate::rootfs::{UnpackError, WASM_MAGIC, archive};

/// Bytes that are read of one image, as stored and also decompressed. This bounds the memory too.
const BYTES_MAX: u64 = 256 << 20;

impl Found {
    /// The capabilities of all programs in the image together. This is an upper bound: it includes programs that a
    /// container may never run, and files that later layers remove.
    ///
    /// # Errors
    /// When a layer cannot be read or is malformed, or the image has more than 256 MiB.
    pub async fn capabilities(&self) -> Result<Capabilities, ImageError> {
        let about = &self.reader.about;
        let mut sizes = self.manifest.layers.iter().map(|layer| layer.size);
        if sizes.try_fold(BYTES_MAX, u64::checked_sub).is_none() {
            return Err(about.damaged(format!("it has more than {BYTES_MAX} bytes")));
        }
        if let Some(description) = &self.parts.spin {
            let description = self.reader.document(description).await?;
            if description.trim_ascii() != b"{}" {
                let app = App::from_json(&description).map_err(|e| about.damaged(e))?;
                return self.of_application(&app).await;
            }
        }
        let (mut all, mut left) = (Capabilities::NONE, BYTES_MAX);
        for layer in self.parts.program.iter().chain(&self.parts.files) {
            let descriptor = layer.clone();
            let scan = move |content: &mut dyn Read| scan(&descriptor, content, left);
            let (found, bytes) = self.reader.open(layer, scan).await?;
            all |= found;
            left = left.saturating_sub(bytes);
        }
        Ok(all)
    }

    async fn of_application(&self, app: &App) -> Result<Capabilities, ImageError> {
        let mut all = app.trigger_capabilities();
        let mut binaries = HashMap::new();
        for component in &app.components {
            let dependencies = component.parts();
            let mut sources = vec![(&component.source, &Inherit::All)];
            sources.extend(dependencies.map(|d| (&d.source, &d.inherit)));
            for (source, inherit) in sources {
                if !binaries.contains_key(&source.digest) {
                    binaries.insert(&source.digest, self.binary(source).await?);
                }
                if let Some(contents) = &binaries[&source.digest] {
                    all |= inherited(contents, inherit);
                }
            }
        }
        Ok(all)
    }

    async fn binary(&self, source: &Content) -> Result<Option<Contents>, ImageError> {
        let about = &self.reader.about;
        if let Some(inline) = &source.inline {
            return program(&mut &inline[..]).map_err(|e| about.damaged(e));
        }
        let mut layers = self.manifest.layers.iter();
        match layers.find(|layer| layer.digest.to_string() == source.digest) {
            Some(layer) => self.reader.open(layer, program).await,
            None => Err(about.damaged(format!("{} is not one of its layers", source.digest))),
        }
    }
}

/// What a binary can use with the permissions that it inherits from its Spin component.
fn inherited(contents: &Contents, inherit: &Inherit) -> Capabilities {
    let Inherit::Only(permissions) = inherit else {
        return contents.capabilities();
    };
    Capabilities::of_imports(contents.imports.iter().filter(|import| {
        let needed = any_version(import).find_map(|row| row.inherited_as);
        needed.is_some_and(|needed| permissions.iter().any(|name| name == needed))
    }))
}

/// The capabilities of the programs in a layer, and the decompressed bytes of its files.
fn scan(
    layer: &Descriptor,
    content: &mut dyn Read,
    bytes_max: u64,
) -> Result<(Capabilities, u64), UnpackError> {
    let (mut all, mut bytes) = (Capabilities::NONE, 0);
    let mut add = |file: &mut dyn Read| {
        let mut file = file.take(u64::MAX);
        if let Some(contents) = program(&mut file)? {
            all |= contents.capabilities();
        }
        std::io::copy(&mut file, &mut std::io::sink()).map_err(UnpackError::Read)?;
        bytes += u64::MAX - file.limit();
        Ok::<_, UnpackError>(0)
    };
    let (head, mut content) = archive::peek(content)?;
    if !head.starts_with(WASM_MAGIC) && layer.is_archive(&head) {
        archive::read(&mut content, bytes_max, |file, _| add(file))?;
    } else {
        add(&mut content)?;
    }
    Ok((all, bytes))
}

/// `None` for a file that is not a well-formed Wasm binary, and so cannot run.
fn program(file: &mut dyn Read) -> Result<Option<Contents>, UnpackError> {
    let (head, file) = archive::peek(file)?;
    if !head.starts_with(WASM_MAGIC) {
        return Ok(None);
    }
    let mut wasm = Vec::new();
    let read = file.take(BYTES_MAX).read_to_end(&mut wasm);
    read.map_err(UnpackError::Read)?;
    Ok(Contents::read(&wasm).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;
    use crate::layout::{Layer, TAR_LAYER};

    /// A module that imports `wasi_snapshot_preview1.path_open`.
    const OPENS_FILES: &[u8] =
        b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x02\x24\x01\x16wasi_snapshot_preview1\x09path_open\0\0";

    #[test]
    fn programs_in_an_archive_are_found_within_the_size_limit() {
        let mut tar = tar::Builder::new(Vec::new());
        for (name, content) in [("data", &[7; 2000][..]), ("bin/tool", OPENS_FILES)] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, content).unwrap();
        }
        let layer = Layer::new(TAR_LAYER, tar.into_inner().unwrap().into());
        let scan = |bytes_max| scan(&layer.descriptor, &mut &layer.content[..], bytes_max);
        let bytes = 2000 + OPENS_FILES.len() as u64;
        assert_eq!(scan(10_000).unwrap(), (Capabilities::FILES, bytes));
        assert!(scan(1000).is_err());
    }

    #[test]
    fn a_dependency_has_only_what_it_inherits() {
        let imports = ["wasi:sockets/tcp@0.2.0", "spin:sqlite/sqlite@3.0.0"];
        let contents = Contents {
            kind: Kind::Component,
            imports: imports.map(str::to_owned).into(),
            exports: Vec::new(),
        };
        for (inherit, expect) in [
            (Inherit::All, "sockets, databases"),
            (Inherit::Only(vec!["sqlite_databases".into()]), "databases"),
            (Inherit::Only(Vec::new()), ""),
        ] {
            assert_eq!(inherited(&contents, &inherit).to_string(), expect);
        }
    }
}
