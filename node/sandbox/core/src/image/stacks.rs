//! Links a component that imports `euston:process/stacks` to wasmtime's threading built-ins.
//!
//! Those built-ins are unfinished, so no image may contain them. The node appends three of them, with a module that is their only
//! caller. An index can only refer backwards, so the guest reaches nothing that is appended, except the function in its table.

use super::adapt::each_section;
use super::encoding::{
    ALIAS_SECTION, CANONICAL_SECTION, CORE_INSTANCE_SECTION, CORE_INSTANCE_SORT, CORE_TYPE_SECTION,
    EXPORT_SECTION, HEADER_BYTES, IMPORT_SECTION, MODULE_SECTION, TYPE_SECTION, write_length,
    write_name, write_section,
};
use super::inspect::{ImageInfo, malformed};
use super::large_stack;
use crate::error::ImageError;
use bytes::Bytes;
use wasmparser::{
    CanonicalFunction, ComponentAlias, ComponentExport, ComponentExternalKind, ComponentImport,
    ComponentOuterAliasKind, ComponentTypeRef, ExternalKind, Parser, Payload, SectionLimited,
};

/// The interface without its version, and the name under which the guest exports its table.
const NAME: &str = "euston:process/stacks";
/// The imports that the node appends. Admission refuses an image that has them itself.
pub(crate) const LEAVE: &str = "euston-leave-stack";
pub(crate) const BEGIN: &str = "euston-begin-stack";

/// The first opcode of the threading built-ins. Higher ones that wasmtime may add are refused too.
const THREAD_INDEX: u8 = 0x26;
const THREAD_NEW_INDIRECT: u8 = 0x27;
const THREAD_SUSPEND_THEN_RESUME: u8 = 0x2a;
const FUNCTION_SORT: u8 = 0;
const TABLE_SORT: u8 = 1;

/// A section of core types that has only `(func (param i32))`.
pub(super) const START_TYPE: &[u8] = b"\x01\x60\x01\x7f\0";
/// The test has the text of both modules.
const TABLE_MODULE: &[u8] = b"\0asm\x01\0\0\0\x04\x04\x01\x70\0\x01\x07\x04\x01\0\x01\0";
const SWITCH_MODULE: &[u8] = b"\0asm\x01\0\0\0\
    \x01\x1c\x06\x60\0\0\x60\x01\x7f\x01\x7f\x60\x02\x7f\x7f\0\x60\0\x01\x7f\x60\x02\x7f\x7f\x01\x7f\x60\x01\x7f\0\
    \x02\x41\x07\0\x03own\x01\x70\0\x01\0\x05guest\x01\x70\0\x02\0\x05leave\0\x01\0\x05begin\0\x02\0\x05index\0\x03\
    \0\x03new\0\x04\0\x06resume\0\x01\
    \x03\x03\x02\x05\x05\
    \x09\x11\x02\x02\0\x41\0\x0b\0\x01\x05\x02\x01\x41\x01\x0b\0\x01\x06\
    \x0a\x2c\x02\x0e\0\x20\0\x10\x02\x10\x01\x41\0\x11\0\x01\0\x0b\x1b\x01\x01\x7f\x20\0\x10\0\x22\x01\x45\x04\x40\x41\
    \0\x10\x02\x10\x03\x21\x01\x0b\x20\x01\x10\x04\x1a\x0b";

/// Refuses a component that has a threading built-in at any depth.
pub(super) fn refuse_built_ins(wasm: &[u8]) -> Result<(), ImageError> {
    for payload in Parser::new(0).parse_all(wasm) {
        let Payload::ComponentCanonicalSection(section) = payload.map_err(malformed)? else {
            continue;
        };
        for entry in section.into_iter_with_offsets() {
            let (offset, function) = entry.map_err(malformed)?;
            let has_second_slot = matches!(
                function,
                CanonicalFunction::ContextGet { slot: 1.., .. }
                    | CanonicalFunction::ContextSet { slot: 1.., .. }
            );
            if has_second_slot || wasm.get(offset).is_none_or(|code| *code >= THREAD_INDEX) {
                return Err(ImageError::Compile {
                    reason: "it uses the threading built-ins of the component model, which are not supported".to_owned(),
                });
            }
        }
    }
    Ok(())
}

pub(crate) fn is_imported(info: &ImageInfo) -> bool {
    let mut imports = info.imports.iter();
    imports.any(|import| euston_interfaces::split(import).0 == NAME)
}

/// Returns the component with its switch.
pub(super) fn link(wasm: &[u8], info: &ImageInfo) -> Result<Bytes, ImageError> {
    let refused = |problem| ImageError::Adapt {
        reason: format!("a component that imports {NAME} {problem}"),
    };
    if !large_stack::applies(wasm, info) {
        return Err(refused("must be a synchronous command"));
    }
    if !has_one_task(wasm) {
        return Err(refused("must not call itself, or define a resource"));
    }
    let counts = Counts::of(wasm)?;
    match counts.guest_table {
        _ if counts.is_unusual => Err(refused("must not pass on modules, or have core types")),
        None => Err(refused("must have an alias of a table with that name")),
        Some(table) => Ok(append(wasm, &counts, table).into()),
    }
}

/// Whether all code runs within the host's one call. Otherwise a switch could happen in another task, or in a destructor.
fn has_one_task(wasm: &[u8]) -> bool {
    let (mut depth, mut has_lifted) = (0_usize, false);
    Parser::new(0).parse_all(wasm).all(|payload| {
        match payload {
            Ok(Payload::ModuleSection { .. } | Payload::ComponentSection { .. }) => depth += 1,
            Ok(Payload::End(_)) => depth = depth.saturating_sub(1),
            Ok(Payload::ComponentCanonicalSection(section)) => {
                let is_plain = |function| match function {
                    Ok(CanonicalFunction::Lift { .. }) => {
                        has_lifted = true;
                        true
                    }
                    Ok(CanonicalFunction::Lower { .. }) => !has_lifted,
                    other => matches!(other, Ok(CanonicalFunction::ResourceDrop { .. })),
                };
                return depth == 0 && section.into_iter().all(is_plain);
            }
            other => return other.is_ok(),
        }
        true
    })
}

/// The sizes of the outermost component's index spaces.
#[derive(Default)]
struct Counts {
    types: usize,
    functions: usize,
    modules: usize,
    core_instances: usize,
    core_functions: usize,
    tables: usize,
    guest_table: Option<usize>,
    /// It has a core type, or a module from another source than a module section.
    is_unusual: bool,
}

impl Counts {
    fn of(wasm: &[u8]) -> Result<Self, ImageError> {
        let mut counts = Self::default();
        each_section(wasm, |id, mut section| {
            match id {
                MODULE_SECTION => counts.modules += 1,
                CORE_INSTANCE_SECTION => counts.core_instances += section.read_var_u32()? as usize,
                CORE_TYPE_SECTION => counts.is_unusual = true,
                TYPE_SECTION => counts.types += section.read_var_u32()? as usize,
                ALIAS_SECTION => {
                    for alias in SectionLimited::new(section)? {
                        counts.add_alias(&alias?);
                    }
                }
                CANONICAL_SECTION => {
                    for function in SectionLimited::new(section)? {
                        match function? {
                            CanonicalFunction::Lift { .. } => counts.functions += 1,
                            _ => counts.core_functions += 1,
                        }
                    }
                }
                IMPORT_SECTION => {
                    for import in SectionLimited::<ComponentImport<'_>>::new(section)? {
                        counts.add(ComponentTypeRef::kind(&import?.ty));
                    }
                }
                EXPORT_SECTION => {
                    for export in SectionLimited::<ComponentExport<'_>>::new(section)? {
                        counts.add(export?.kind);
                    }
                }
                _ => {}
            }
            Ok(())
        })?;
        Ok(counts)
    }

    fn add(&mut self, kind: ComponentExternalKind) {
        match kind {
            ComponentExternalKind::Func => self.functions += 1,
            ComponentExternalKind::Type => self.types += 1,
            ComponentExternalKind::Module => self.is_unusual = true,
            ComponentExternalKind::Value
            | ComponentExternalKind::Instance
            | ComponentExternalKind::Component => {}
        }
    }

    fn add_alias(&mut self, alias: &ComponentAlias<'_>) {
        match *alias {
            ComponentAlias::InstanceExport { kind, .. } => self.add(kind),
            ComponentAlias::CoreInstanceExport { kind, name, .. } => match kind {
                ExternalKind::Func | ExternalKind::FuncExact => self.core_functions += 1,
                ExternalKind::Table => {
                    self.guest_table = (name == NAME).then_some(self.tables).or(self.guest_table);
                    self.tables += 1;
                }
                ExternalKind::Memory | ExternalKind::Global | ExternalKind::Tag => {}
            },
            ComponentAlias::Outer { kind, .. } => match kind {
                ComponentOuterAliasKind::Type => self.types += 1,
                ComponentOuterAliasKind::Component => {}
                ComponentOuterAliasKind::CoreModule | ComponentOuterAliasKind::CoreType => {
                    self.is_unusual = true;
                }
            },
        }
    }
}

/// `head`, an index, and `tail`.
fn entry(head: &[u8], index: usize, tail: &[u8]) -> Vec<u8> {
    let mut bytes = head.to_vec();
    write_length(&mut bytes, index);
    bytes.extend(tail);
    bytes
}

fn named(name: &str, sort: u8, index: usize) -> Vec<u8> {
    let mut head = Vec::new();
    write_name(&mut head, name);
    head.push(sort);
    entry(&head, index, &[])
}

fn vector(entries: &[Vec<u8>]) -> Vec<u8> {
    entry(&[], entries.len(), &entries.concat())
}

fn append(wasm: &[u8], counts: &Counts, guest_table: usize) -> Vec<u8> {
    let (instance, function) = (counts.core_instances, counts.core_functions);
    let import = |name, index| [vec![0], named(name, 1, counts.types + index)].concat();
    let lower = |index| entry(&[1, 0], counts.functions + index, &[0]);
    let arguments = vector(&[
        named("own", TABLE_SORT, counts.tables),
        named("guest", TABLE_SORT, guest_table),
        named("leave", FUNCTION_SORT, function),
        named("begin", FUNCTION_SORT, function + 1),
        named("index", FUNCTION_SORT, function + 2),
        named("new", FUNCTION_SORT, function + 3),
        named("resume", FUNCTION_SORT, function + 4),
    ]);
    // func(a: u32) -> u32, and func(a: u32, b: u32)
    let types = b"\x02\x40\x01\x01a\x79\0\x79\x40\x02\x01a\x79\x01b\x79\x01\0";
    let functions = [
        lower(0),
        lower(1),
        vec![THREAD_INDEX],
        entry(&[THREAD_NEW_INDIRECT, 0], counts.tables, &[]),
        vec![THREAD_SUSPEND_THEN_RESUME, 0],
    ];
    let imports = vector(&[named("", CORE_INSTANCE_SORT, instance + 1)]);
    let instances = [
        [vec![1], arguments].concat(),
        entry(&[0], counts.modules + 1, &imports),
    ];
    let own_table = entry(&[1, 0, TABLE_SORT, 1], instance, &[0]);
    let sections = [
        (TYPE_SECTION, types.to_vec()),
        (
            IMPORT_SECTION,
            vector(&[import(LEAVE, 0), import(BEGIN, 1)]),
        ),
        (MODULE_SECTION, TABLE_MODULE.to_vec()),
        (CORE_INSTANCE_SECTION, entry(&[1, 0], counts.modules, &[0])),
        (ALIAS_SECTION, own_table),
        (CANONICAL_SECTION, vector(&functions)),
        (MODULE_SECTION, SWITCH_MODULE.to_vec()),
        (CORE_INSTANCE_SECTION, vector(&instances)),
    ];
    let (header, rest) = wasm.split_at(HEADER_BYTES.min(wasm.len()));
    // Growing would copy the snapshot.
    let mut output = Vec::with_capacity(wasm.len() + 1024);
    output.extend(header);
    // The type comes first, so that it keeps its index when the component is split.
    write_section(&mut output, CORE_TYPE_SECTION, START_TYPE);
    output.extend(rest);
    for (id, body) in sections {
        write_section(&mut output, id, &body);
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_modules_have_this_text() {
        let switch = r#"(module
            (type $start (func))
            (import "" "own" (table $own 1 funcref))
            (import "" "guest" (table $guest 2 funcref))
            (import "" "leave" (func $leave (param i32) (result i32)))
            (import "" "begin" (func $begin (param i32 i32)))
            (import "" "index" (func $index (result i32)))
            (import "" "new" (func $new (param i32 i32) (result i32)))
            (import "" "resume" (func $resume (param i32) (result i32)))
            (elem (table $own) (i32.const 0) func $run)
            (elem (table $guest) (i32.const 1) func $switch)
            ;; A thread never ends.
            (func $run (param $creator i32)
                (call $begin (local.get $creator) (call $index))
                (call_indirect $guest (type $start) (i32.const 0))
                unreachable)
            ;; `leave` traps unless the stack is suspended or new. It returns the stack's thread, or 0 for a new one.
            (func $switch (param $stack i32) (local $thread i32)
                (if (i32.eqz (local.tee $thread (call $leave (local.get $stack))))
                    (then (local.set $thread (call $new (i32.const 0) (call $index)))))
                (drop (call $resume (local.get $thread)))))"#;
        let table = r#"(module (table (export "") 1 funcref))"#;
        for (text, bytes) in [(table, TABLE_MODULE), (switch, SWITCH_MODULE)] {
            // The names follow in a custom section.
            let expect = wat::parse_str(text).unwrap();
            let names = expect.strip_prefix(bytes).expect("the same bytes");
            assert!(names.first().is_none_or(|id| *id == 0));
        }
    }
}
