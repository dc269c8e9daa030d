//! Rewrites core modules of older conventions into those of today's toolchains.

use super::adapt::each_section;
use super::encoding::{CUSTOM_SECTION, HEADER_BYTES, write_length, write_name, write_section};
use super::inspect::{ImageInfo, malformed};
use crate::error::ImageError;
use crate::host::spin1 as bindings;
use bytes::Bytes;
use euston_interfaces::spin1;
use std::ops::Range;
use wasmparser::{BinaryReader, ExternalKind, FunctionBody, Operator, Parser, Payload, TypeRef};

const IMPORT_SECTION: u8 = 2;
const EXPORT_SECTION: u8 = 7;
const START_SECTION: u8 = 8;
const FUNCTION_KIND: u8 = 0;
const NOP: u8 = 0x01;

const ALLOCATOR: &str = "canonical_abi_realloc";

/// Gives a module for Spin 1 the names and the type information that WIT bindings would have given it.
pub(super) fn with_bindings(wasm: &[u8], info: &ImageInfo) -> Result<Bytes, ImageError> {
    let mut wasm = wasm.to_vec();
    for call in allocator_wrapping(&wasm).map_err(malformed)? {
        wasm[call].fill(NOP);
    }
    let mut module = rewrite(&wasm, |id, section| {
        Ok(match id {
            IMPORT_SECTION => Some(rename_imports(section)?),
            EXPORT_SECTION => Some(rename_exports(section)?),
            _ => Some(rest(section)?),
        })
    })?;
    let exports = |interface| {
        let mut handlers = info.exports.iter().filter_map(|name| spin1::handler(name));
        handlers.any(|name| name.contains(interface))
    };
    for (world, types, is_used) in [
        ("platform", bindings::COMPONENT_TYPE, true),
        (
            "http",
            bindings::http_trigger::COMPONENT_TYPE,
            exports("inbound-http"),
        ),
        (
            "redis",
            bindings::redis_trigger::COMPONENT_TYPE,
            exports("inbound-redis"),
        ),
    ] {
        if is_used {
            let mut section = Vec::new();
            write_name(&mut section, &format!("component-type:spin1-{world}"));
            section.extend_from_slice(types);
            write_section(&mut module, CUSTOM_SECTION, &section);
        }
    }
    Ok(module.into())
}

/// Exports a module's start function as `_start` instead, as a command has it. Grain links programs in the other way.
/// `None` if it has none, or no exports.
pub(super) fn with_start_export(wasm: &[u8]) -> Result<Option<Bytes>, ImageError> {
    let (mut start, mut has_exports) = (None, false);
    each_section(wasm, |id, section| {
        has_exports |= id == EXPORT_SECTION;
        if id == START_SECTION {
            start = Some(rest(section)?);
        }
        Ok(())
    })?;
    let Some(index) = start.filter(|_| has_exports) else {
        return Ok(None);
    };
    let module = rewrite(wasm, |id, mut section| {
        Ok(match id {
            START_SECTION => None,
            EXPORT_SECTION => {
                let mut exports = Vec::new();
                write_length(&mut exports, section.read_var_u32()? as usize + 1);
                exports.extend(rest(section)?);
                write_name(&mut exports, "_start");
                exports.push(FUNCTION_KIND);
                exports.extend(&index);
                Some(exports)
            }
            _ => Some(rest(section)?),
        })
    })?;
    Ok(Some(module.into()))
}

/// Replaces the content of each section, or leaves the section out.
fn rewrite(
    wasm: &[u8],
    content: impl Fn(u8, BinaryReader<'_>) -> wasmparser::Result<Option<Vec<u8>>>,
) -> Result<Vec<u8>, ImageError> {
    let mut module = wasm.get(..HEADER_BYTES).unwrap_or_default().to_vec();
    each_section(wasm, |id, section| {
        if let Some(content) = content(id, section)? {
            write_section(&mut module, id, &content);
        }
        Ok(())
    })?;
    Ok(module)
}

fn rest(mut section: BinaryReader<'_>) -> wasmparser::Result<Vec<u8>> {
    Ok(section.read_bytes(section.bytes_remaining())?.to_vec())
}

/// Rewrites the entries of a section. `entry` reads one and writes its replacement.
fn map_entries<'a>(
    mut section: BinaryReader<'a>,
    entry: impl Fn(&mut BinaryReader<'a>, &mut Vec<u8>) -> wasmparser::Result<()>,
) -> wasmparser::Result<Vec<u8>> {
    let (count, mut content) = (section.read_var_u32()?, Vec::new());
    write_length(&mut content, count as usize);
    (0..count).try_for_each(|_| entry(&mut section, &mut content))?;
    Ok(content)
}

fn rename_imports(section: BinaryReader<'_>) -> wasmparser::Result<Vec<u8>> {
    map_entries(section, |reader, content| {
        let old = (reader.read_string()?, reader.read_string()?);
        let (module, function) = spin1::import(old.0, old.1).unwrap_or(old);
        write_name(content, module);
        write_name(content, function);
        let mut ty = reader.clone();
        reader.read::<TypeRef>()?;
        content.extend_from_slice(ty.read_bytes(ty.bytes_remaining() - reader.bytes_remaining())?);
        Ok(())
    })
}

fn rename_exports(section: BinaryReader<'_>) -> wasmparser::Result<Vec<u8>> {
    map_entries(section, |reader, content| {
        let name = reader.read_string()?;
        write_name(content, spin1::handler(name).unwrap_or(name));
        content.push(reader.read_u8()?);
        write_length(content, reader.read_var_u32()? as usize);
        Ok(())
    })
}

/// The calls of constructors and destructors in the exported allocator.
///
/// LLVM's linker puts them around every export of a module that has no `_start` or `_initialize`. They call the host, which
/// an allocator of a component must not do. They are recognized as the first and last calls that it shares with a handler.
fn allocator_wrapping(wasm: &[u8]) -> wasmparser::Result<Vec<Range<usize>>> {
    let (mut allocator_index, mut handler_index, mut next_index) = (None, None, 0_u32);
    let (mut allocator, mut handler) = ([None, None], [None, None]);
    for payload in Parser::new(0).parse_all(wasm) {
        match payload? {
            Payload::ImportSection(section) => {
                for import in section.into_imports() {
                    next_index += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    let export = export?;
                    let index = (export.kind == ExternalKind::Func).then_some(export.index);
                    if export.name == ALLOCATOR {
                        allocator_index = index;
                    } else if spin1::handler(export.name).is_some() {
                        handler_index = index;
                    }
                }
            }
            Payload::CodeSectionEntry(body) => {
                if Some(next_index) == allocator_index {
                    allocator = outer_calls(&body)?;
                } else if Some(next_index) == handler_index {
                    handler = outer_calls(&body)?;
                }
                next_index += 1;
            }
            _ => {}
        }
    }
    let mut shared = Vec::new();
    for (own, other) in allocator.into_iter().zip(handler) {
        match own.zip(other) {
            Some(((callee, at), (other, _))) if callee == other => shared.push(at),
            // Destructors are called only where constructors are.
            _ => break,
        }
    }
    Ok(shared)
}

/// The function that an instruction calls, and the instruction's bytes.
type Call = Option<(u32, Range<usize>)>;

/// A function's first instruction and the last before its end, if they are calls.
fn outer_calls(body: &FunctionBody<'_>) -> wasmparser::Result<[Call; 2]> {
    let mut reader = body.get_operators_reader()?;
    let (mut first, mut last, mut end) = (None, None, None);
    while !reader.eof() {
        let (operator, at) = reader.read_with_offset()?;
        let call = match operator {
            Operator::Call { function_index } => {
                Some((function_index, at..reader.original_position()))
            }
            _ => None,
        };
        first.get_or_insert_with(|| call.clone());
        last = std::mem::replace(&mut end, call);
    }
    Ok([first.flatten(), last])
}
