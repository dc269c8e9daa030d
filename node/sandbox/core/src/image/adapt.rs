//! Rewrites a binary into the form that the linker takes.

use super::encoding::{
    CUSTOM_SECTION, EXPORT_SECTION, HEADER_BYTES, IMPORT_SECTION, write_length, write_name,
};
use super::inspect::{ImageInfo, ImageKind, inspect, malformed};
use super::old_module;
use crate::error::ImageError;
use crate::host::wasip1::{self, WASI_P1};
use bytes::Bytes;
use euston_interfaces::{WASI_P2_CANDIDATES, WASI_P3_CANDIDATE, spin1};
use std::panic::{AssertUnwindSafe, catch_unwind};
use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER, WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
};
use wasmparser::{BinaryReader, ComponentExportSectionReader, ComponentImportSectionReader};

const OLD_BINDINGS_FORMAT: u8 = 3;

/// Visits the sections of the outermost module or component.
pub(super) fn each_section<'a>(
    wasm: &'a [u8],
    mut visit: impl FnMut(u8, BinaryReader<'a>) -> wasmparser::Result<()>,
) -> Result<(), ImageError> {
    let mut reader = BinaryReader::new(wasm, 0);
    let mut read = || {
        reader.read_bytes(HEADER_BYTES)?;
        while !reader.eof() {
            visit(reader.read_u8()?, reader.read_reader()?)?;
        }
        Ok(())
    };
    read().map_err(malformed)
}

/// Runs build tooling, which may panic on binaries that no compiler produces.
pub(super) fn tooling<T, E: std::fmt::Display>(
    what: &str,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, ImageError> {
    let reason = match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(result)) => return Ok(result),
        Ok(Err(error)) => format!("cannot {what}: {error:#}"),
        Err(_) => format!("cannot {what}: its type information is not supported"),
    };
    Err(ImageError::Adapt { reason })
}

/// Turns a wasip1 module that was built with WIT bindings, or for Spin 1, into a component.
pub(super) fn componentize(wasm: Bytes) -> Result<(Bytes, ImageInfo), ImageError> {
    let info = inspect(&wasm)?;
    if info.kind == ImageKind::Component {
        return Ok((wasm, info));
    }
    let (wasm, info) = modernize(wasm, info)?;
    let exports_interface = info.exports.iter().any(|name| name.contains('#'));
    let exports = |wanted: &str| info.exports.iter().any(|name| name == wanted);
    let mut bindings = Vec::new();
    each_section(&wasm, |id, mut section| {
        if id == CUSTOM_SECTION && section.read_string()?.starts_with("component-type") {
            // Older toolchains, as of spin-sdk 3, put a format version, a string encoding and the world's name first.
            if section.clone().read_u8()? == OLD_BINDINGS_FORMAT {
                section.read_bytes(2)?;
                section.read_string()?;
            }
            bindings.push(section.read_bytes(section.bytes_remaining())?);
        }
        Ok(())
    })?;
    let is_command = exports("_start") && !exports_interface;
    // A library can leave its bindings in a command that does not use them.
    if bindings.is_empty()
        || (is_command && info.imports.iter().all(|name| name.starts_with(WASI_P1)))
    {
        return Ok((wasm, info));
    }
    // Each is an encoded component, whose nesting has to be bounded too.
    bindings
        .into_iter()
        .try_for_each(|types| inspect(types).map(drop))?;
    let adapter = match is_command {
        true => WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER,
        false => WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
    };
    let component = tooling("turn the module into a component", || {
        wit_component::ComponentEncoder::default()
            .module(&wasm)?
            .adapter(WASI_P1, adapter)?
            .encode()
    })?;
    let info = ImageInfo {
        size_bytes: info.size_bytes,
        ..inspect(&component)?
    };
    Ok((component.into(), info))
}

/// Rewrites a core module of an older convention. Any other stays as it is.
fn modernize(wasm: Bytes, info: ImageInfo) -> Result<(Bytes, ImageInfo), ImageError> {
    let is_entry = |name: &String| name == "_start" || name.contains('#');
    let rewritten = if info
        .exports
        .iter()
        .any(|name| spin1::handler(name).is_some())
    {
        let is_known = |import: &&String| {
            wasip1::provides(import)
                || import.contains(':')
                || euston_interfaces::any_version(import).next().is_some()
        };
        let imports: Vec<_> = info
            .imports
            .iter()
            .filter(|import| !is_known(import))
            .cloned()
            .collect();
        if !imports.is_empty() {
            return Err(ImageError::UnknownImports { imports });
        }
        Some(old_module::with_bindings(&wasm, &info)?)
    } else if !info.exports.iter().any(is_entry)
        && !info.imports.is_empty()
        && info.imports.iter().all(|name| wasip1::provides(name))
    {
        old_module::with_start_export(&wasm)?
    } else {
        None
    };
    let Some(wasm) = rewritten else {
        return Ok((wasm, info));
    };
    let info = ImageInfo {
        size_bytes: info.size_bytes,
        ..inspect(&wasm)?
    };
    Ok((wasm, info))
}

/// Makes the names of WASI's release candidates resolve to the release: all of 0.3's, and the exports of 0.2's, whose imports
/// have other signatures.
///
/// `0.3.0-rc…` becomes `0.3.0+rc…`. Build metadata does not affect compatibility, and keeps the name distinct in a
/// component that imports both versions.
pub fn release_candidates(component: Bytes) -> Result<Bytes, ImageError> {
    rename(component, |section, name| {
        let (interface, version) = euston_interfaces::split(name);
        (version == WASI_P3_CANDIDATE
            || (section == EXPORT_SECTION && WASI_P2_CANDIDATES.contains(&version)))
        .then(|| format!("{interface}@{}", version.replacen('-', "+", 1)))
    })
}

/// Renames imports and exports of the outermost component. `new_name` also gets the section's ID.
pub(super) fn rename(
    component: Bytes,
    new_name: impl Fn(u8, &str) -> Option<String>,
) -> Result<Bytes, ImageError> {
    let mut sections = component.get(..HEADER_BYTES).unwrap_or_default().to_vec();
    let mut changed = false;
    each_section(&component, |id, section| {
        let range = section.range();
        let entries: wasmparser::Result<Vec<usize>> = match id {
            IMPORT_SECTION => ComponentImportSectionReader::new(section)?
                .into_iter_with_offsets()
                .map(|entry| Ok(entry?.0))
                .collect(),
            EXPORT_SECTION => ComponentExportSectionReader::new(section)?
                .into_iter_with_offsets()
                .map(|entry| Ok(entry?.0))
                .collect(),
            _ => Ok(Vec::new()),
        };
        let (mut rewritten, mut copied) = (Vec::new(), range.start);
        for entry in entries? {
            // An entry begins with one byte for the form of its name.
            let start = entry + 1;
            let mut reader = BinaryReader::new(&component[start..], start);
            if let Some(name) = new_name(id, reader.read_string()?) {
                rewritten.extend_from_slice(&component[copied..start]);
                write_name(&mut rewritten, &name);
                (copied, changed) = (reader.original_position(), true);
            }
        }
        sections.push(id);
        write_length(&mut sections, rewritten.len() + range.end - copied);
        sections.extend_from_slice(&rewritten);
        sections.extend_from_slice(&component[copied..range.end]);
        Ok(())
    })?;
    Ok(if changed { sections.into() } else { component })
}
