//! Fuzz targets: what registries and images may hold. `control/fuzz` has their binaries; see docs/internals/fuzzing.md. Not
//! part of the public interface.

use std::collections::HashSet;
use std::path::{Component, Path};

use fuzz_support::Target;

use crate::layout::{ImageConfig, Manifest};
use crate::roles::RolesFile;
use crate::rootfs::tree::{Node, Tree};
use crate::rootfs::{archive, copy};
use crate::{Contents, ImageRequirements, world};

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    ("image_manifest", image_manifest),
    ("image_layer", image_layer),
    ("wasm_inspection", wasm_inspection),
];

/// A manifest and a container's config, with a line between them: what is read is written and read as the same, and
/// where a program is found, there is a layer for it. Read as `image.json`, it shares only directories below the root.
///
/// # Panics
/// Where it is not so.
pub fn image_manifest(data: &[u8]) {
    if let Ok(RolesFile { roles, .. }) = RolesFile::parse(data) {
        let is_below_root = |path: &String| {
            let mut names = Path::new(path).components().skip(1).peekable();
            names.peek().is_some() && names.all(|name| matches!(name, Component::Normal(_)))
        };
        assert!(roles.read_only.iter().all(is_below_root));
    }
    let mut parts = data.splitn(2, |byte| *byte == b'\n');
    let Ok(manifest) = serde_json::from_slice::<Manifest>(parts.next().unwrap_or_default()) else {
        return;
    };
    let written = serde_json::to_vec(&manifest).expect("a manifest can be written");
    let read: Manifest = serde_json::from_slice(&written).expect("what was written can be read");
    assert_eq!(read, manifest);
    if let Some(Ok(entries)) = manifest.entries() {
        assert!(
            entries
                .iter()
                .all(|entry| manifest.references().any(|m| m.digest == *entry))
        );
    }
    if let Ok(found) = manifest.parts() {
        assert!(found.program.is_some() || found.spin.is_some() || !found.files.is_empty());
    }
    if let Ok(image) = serde_json::from_slice::<ImageConfig>(parts.next().unwrap_or_default()) {
        assert!(manifest.check_platform(&image).is_ok() || !image.platform.is_wasm());
        assert!(
            image
                .config
                .command_line(&[], &[])
                .ends_with(&image.config.cmd)
        );
    }
}

/// A layer, applied twice: the size limit holds, every path is below a directory of the tree, and no
/// link is absolute.
///
/// # Panics
/// When one of these does not hold.
pub fn image_layer(data: &[u8]) {
    const BYTES_MAX: u64 = 1 << 16;
    let mut bytes = 0;
    let changes = archive::read(&mut &data[..], BYTES_MAX, |file, _| {
        bytes += copy(file, &mut std::io::sink())?;
        Ok(0)
    });
    assert!(bytes <= BYTES_MAX);
    let Ok(changes) = changes else { return };
    let mut tree = Tree::default();
    if tree.apply(changes.clone()).is_err() || tree.apply(changes).is_err() {
        return;
    }
    let mut directories = HashSet::from([Path::new("")]);
    for (path, node) in tree.entries().flatten() {
        assert!(path.components().all(|c| matches!(c, Component::Normal(_))));
        assert!(path.parent().is_some_and(|dir| directories.contains(dir)));
        match node {
            Node::Directory => drop(directories.insert(path)),
            Node::Symlink(target) => assert!(target.is_relative()),
            Node::File(_) => {}
        }
    }
}

/// A binary: its imports and exports are read, or it is refused, and put into words.
///
/// # Panics
/// Where an import is lost on the way.
pub fn wasm_inspection(data: &[u8]) {
    let Ok(contents) = Contents::read(data) else {
        return;
    };
    let needs = ImageRequirements::of(&contents);
    assert!(needs.others.iter().all(|o| contents.imports.contains(o)));
    // It may have none.
    let _ = world(&contents);
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use fuzz_support::{Seed, replay};
    use serde_json::json;

    use super::*;
    use crate::Digest;
    use crate::layout::{INDEX, WASM_CONFIG, WASM_LAYER};

    fn seeds() -> Vec<Seed> {
        let descriptor =
            |kind: &str| json!({"mediaType": kind, "digest": Digest::of(b""), "size": 0});
        let tar = "application/vnd.oci.image.layer.v1.tar+gzip";
        let system = json!({"os": "wasi", "architecture": "wasm", "config": {"Cmd": ["a.wasm"]}});
        let mut entry = descriptor(INDEX);
        entry["platform"] = json!({"os": "wasip1", "architecture": "wasm"});
        let manifests = [
            json!({"schemaVersion": 2, "config": descriptor(WASM_CONFIG), "layers": [descriptor(WASM_LAYER)]}),
            json!({"schemaVersion": 2, "config": descriptor("x"), "layers": [descriptor(tar)]}),
            json!({"schemaVersion": 2, "manifests": [entry]}),
        ];
        let manifests = manifests
            .iter()
            .map(|m| ("image_manifest", format!("{m}\n{system}").into_bytes()));
        let wasm = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x02\x09\x01\x03env\x01f\0\0";
        let mut header = tar::Header::new_gnu();
        header.set_size(wasm.len() as u64);
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_data(&mut header, "app.wasm", &wasm[..]).unwrap();
        header.set_size(0);
        tar.append_data(&mut header, "bin/.wh..wh..opq", std::io::empty())
            .unwrap();
        header.set_entry_type(tar::EntryType::Symlink);
        tar.append_link(&mut header, "bin/app", "/app.wasm")
            .unwrap();
        let tar = tar.into_inner().unwrap();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&tar).unwrap();
        let layers = [wasm.to_vec(), tar, gzip.finish().unwrap()];
        let layers = layers.into_iter().map(|layer| ("image_layer", layer));
        let binaries = [&wasm[..], b"\0asm\x0d\0\x01\0"];
        let binaries = binaries.iter().map(|w| ("wasm_inspection", w.to_vec()));
        manifests.chain(layers).chain(binaries).collect()
    }

    #[test]
    fn the_corpus_finds_nothing() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus");
        replay(&corpus, TARGETS, &seeds());
    }
}
