//! The layers of a Spin project. The same project always gives the same layers.

use std::collections::HashSet;
use std::io;

use bytes::Bytes;
use euston_spin::{Component, Content, Project};
use flate2::Compression;
use flate2::write::GzEncoder;

use super::{ARCHIVE_LAYER, DATA_LAYER, DESCRIPTION, binaries, files_path};
use crate::layout::{CONTENT_LAYER, Layer, SPIN_CONFIG};

/// Above this number of layers, Spin stores each component's files in one archive.
const SEPARATE_LAYERS_MAX: usize = 500;

/// Binaries, files, and last the description.
pub(crate) fn layers(project: &Project) -> io::Result<Vec<Layer>> {
    let components = &project.app.components;
    let (mut layers, mut seen) = (Vec::new(), HashSet::new());
    for component in components {
        for (index, source) in binaries(component).enumerate() {
            let title = match index {
                0 => format!("{}.wasm", component.id),
                _ => format!("{}.dependency-{index}.wasm", component.id),
            };
            if seen.insert(&source.digest) {
                layers.push(Layer::new(CONTENT_LAYER, content(project, source)?).titled(title));
            }
        }
    }
    // Spin caches binaries and data separately, so a file that equals a binary needs its own layer.
    seen.clear();
    let files = components
        .iter()
        .flat_map(|c| c.files.iter().map(move |file| (c, file)));
    let files: Vec<_> = files
        .filter(|(_, file)| file.content.inline.is_none() && seen.insert(&file.content.digest))
        .collect();
    if layers.len() + files.len() < SEPARATE_LAYERS_MAX {
        for (component, file) in files {
            let title = files_path(component).join(&file.path);
            layers.push(
                Layer::new(DATA_LAYER, content(project, &file.content)?).titled(title.display()),
            );
        }
    } else {
        for component in components.iter().filter(|c| !c.files.is_empty()) {
            let title = format!("{}.tar.gz", component.id);
            layers.push(Layer::new(ARCHIVE_LAYER, archive(project, component)?).titled(title));
        }
    }
    layers.push(Layer::new(SPIN_CONFIG, project.app.to_json().into()).titled(DESCRIPTION));
    Ok(layers)
}

fn content(project: &Project, content: &Content) -> io::Result<Bytes> {
    let missing = || io::Error::other(format!("{} has not been downloaded", content.digest));
    project.content(content).ok_or_else(missing)
}

fn archive(project: &Project, component: &Component) -> io::Result<Bytes> {
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for file in &component.files {
        let content = content(project, &file.content)?;
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(0);
        tar.append_data(&mut header, &file.path, &content[..])?;
    }
    Ok(tar.into_inner()?.finish()?.into())
}
