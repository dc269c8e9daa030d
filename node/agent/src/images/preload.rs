//! Loads stored images while another process still owns the store.

use super::store::{BUNDLE, Store};
use super::unpacked::Program;
use bytes::Bytes;
use euston_images::Bundle;
use euston_runtime::disk::on_disk;
use euston_sandbox::{Image, Runtime};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// Compiles and links the named images. One that cannot be read is skipped, since its pod would pull it again.
///
/// # Errors
/// A message that names an image that cannot run.
pub(crate) async fn preload(
    dir: PathBuf,
    names: BTreeSet<String>,
    runtime: &Runtime,
) -> Result<Vec<Arc<Image>>, String> {
    let Ok(Ok(store)) = on_disk(move || Store::read_only(dir)).await else {
        return Ok(Vec::new());
    };
    let mut loaded = Vec::new();
    for name in names {
        let Some((_, content)) = store.find(&name) else {
            continue;
        };
        for wasm in programs(&store, &content).await {
            let image = runtime.prepare(wasm).await;
            loaded
                .push(image.map_err(|error| format!("the image {name:?} cannot be run: {error}"))?);
        }
    }
    Ok(loaded)
}

/// The binaries of an image that have run. Of a bundle's files, only the default program is found.
async fn programs(store: &Store, content: &str) -> Vec<Bytes> {
    let compiled = store.programs(content);
    let has_run = move |wasm: &Bytes| compiled.contains(blake3::hash(wasm).to_hex().as_str());
    if !content.ends_with(BUNDLE) {
        return Vec::from_iter(store.read(content).await.filter(has_run));
    }
    let dir = store.path(content);
    let read = on_disk(move || {
        let bundle = Bundle::open(&dir).ok()?;
        let programs = Program::defaults(&bundle).into_iter();
        let binaries = programs.filter_map(|program| program.read(&bundle).ok());
        let used = binaries.filter(|wasm| bundle.spin().is_some() || has_run(wasm));
        Some(used.collect())
    });
    read.await.ok().flatten().unwrap_or_default()
}
