//! Describes a core module, and separates an engine's code from its snapshot. `None` stands for a malformed or unusual binary.

use super::super::encoding::{HEADER_BYTES, write_length, write_name, write_section};
use wasmparser::{
    BinaryReader, Export, ExternalKind, FromReader, Global, GlobalType, Import, MemoryType,
    RecGroup, TableType, TagType, TypeRef,
};

const TYPE: u8 = 1;
const IMPORT: u8 = 2;
const FUNCTION: u8 = 3;
const TABLE: u8 = 4;
const MEMORY: u8 = 5;
const GLOBAL: u8 = 6;
const EXPORT: u8 = 7;
const CODE: u8 = 10;
const DATA: u8 = 11;
const DATA_COUNT: u8 = 12;
const TAG: u8 = 13;
const FUNCTION_TYPE: u8 = 0x60;
const MODULE_TYPE: u8 = 0x50;
const MEMORY_KIND: u8 = 2;
const HEADER: &[u8; HEADER_BYTES] = b"\0asm\x01\0\0\0";

/// Bounds the memory of the lists of sections and of entries.
const ENTRIES_MAX: usize = 200_000;
/// Identifies the engine of ComponentizeJS. Other programs keep their memory, which their code then reaches slightly faster.
const ENGINE_EXPORT: &str = "check_init";
/// An engine imports its memory from here.
pub(super) const MEMORY_INSTANCE: &str = "euston:snapshot";

/// The IDs and contents of the sections of a module or component.
pub(super) fn sections(wasm: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let (mut reader, mut all) = (BinaryReader::new(wasm.get(HEADER_BYTES..)?, 0), Vec::new());
    while !reader.eof() && all.len() < ENTRIES_MAX {
        let (id, length) = (reader.read_u8().ok()?, reader.read_var_u32().ok()?);
        all.push((id, reader.read_bytes(length as usize).ok()?));
    }
    reader.eof().then_some(all)
}

/// The entries of a section, each with its encoding.
pub(super) fn entries<'a, T: FromReader<'a>>(mut body: &'a [u8]) -> Option<Vec<(T, &'a [u8])>> {
    let count = ENTRIES_MAX.min(next::<u32>(&mut body)?.0 as usize);
    let all: Option<_> = (0..count).map(|_| next(&mut body)).collect();
    all.filter(|_| body.is_empty())
}

fn next<'a, T: FromReader<'a>>(rest: &mut &'a [u8]) -> Option<(T, &'a [u8])> {
    let mut reader = BinaryReader::new(rest, 0);
    let value = reader.read().ok()?;
    Some((value, rest.split_off(..reader.current_position())?))
}

pub(super) struct CoreModule<'a>(Vec<(u8, &'a [u8])>);

impl<'a> CoreModule<'a> {
    pub(super) fn read(wasm: &'a [u8]) -> Option<Self> {
        sections(wasm)
            .filter(|_| wasm.starts_with(HEADER))
            .map(Self)
    }

    /// A missing section has no entries.
    fn section(&self, id: u8) -> &'a [u8] {
        let found = self.0.iter().find(|section| section.0 == id);
        found.map_or(&[0], |section| section.1)
    }

    fn encodings<T: FromReader<'a>>(&self, id: u8) -> Option<Vec<&'a [u8]>> {
        Some(
            entries::<T>(self.section(id))?
                .into_iter()
                .map(|one| one.1)
                .collect(),
        )
    }

    pub(super) fn code_bytes(&self) -> usize {
        self.section(CODE).len()
    }

    /// Those that it defines.
    pub(super) fn memories(&self) -> Option<Vec<MemoryType>> {
        Some(
            entries(self.section(MEMORY))?
                .into_iter()
                .map(|one| one.0)
                .collect(),
        )
    }

    pub(super) fn imports_memory(&self) -> Option<bool> {
        let all = entries::<Import<'_>>(self.section(IMPORT))?;
        Some(
            all.iter()
                .any(|(one, _)| matches!(one.ty, TypeRef::Memory(_))),
        )
    }

    /// Its type, as a component declares it.
    pub(super) fn ty(&self) -> Option<Vec<u8>> {
        let mut declarations = Vec::new();
        for ty in self.encodings::<RecGroup>(TYPE)? {
            declarations.push(
                ty.starts_with(&[FUNCTION_TYPE])
                    .then(|| [&[1], ty].concat())?,
            );
        }
        // The types of all functions, tables, memories, globals and tags. That is the order of their kinds' codes.
        let mut spaces = <[Vec<&[u8]>; 5]>::default();
        for mut import in self.encodings::<Import<'_>>(IMPORT)? {
            declarations.push([&[0], import].concat());
            let _names = (next::<&str>(&mut import)?, next::<&str>(&mut import)?);
            let (kind, ty) = import.split_first()?;
            spaces.get_mut(usize::from(*kind))?.push(ty);
        }
        spaces[0].extend(self.encodings::<u32>(FUNCTION)?);
        spaces[1].extend(self.encodings::<TableType>(TABLE)?);
        spaces[2].extend(self.encodings::<MemoryType>(MEMORY)?);
        for mut global in self.encodings::<Global<'_>>(GLOBAL)? {
            spaces[3].push(next::<GlobalType>(&mut global)?.1);
        }
        spaces[4].extend(self.encodings::<TagType>(TAG)?);
        for (export, mut rest) in entries::<Export<'_>>(self.section(EXPORT))? {
            let (name, kind) = (next::<&str>(&mut rest)?.1, *rest.first()?);
            let ty = spaces.get(usize::from(kind))?.get(export.index as usize)?;
            declarations.push([&[3], name, &[kind], ty].concat());
        }
        let mut ty = vec![MODULE_TYPE];
        write_length(&mut ty, declarations.len());
        ty.extend(declarations.concat());
        Some(ty)
    }

    /// For a JavaScript engine: a module with its code, which imports a memory, and one that exports that memory with the data.
    /// Code that refers to a data segment becomes invalid.
    pub(super) fn without_snapshot(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        let exports = entries::<Export<'_>>(self.section(EXPORT))?;
        (exports.iter())
            .find(|(one, _)| (one.name, one.kind) == (ENGINE_EXPORT, ExternalKind::Func))?;
        let mut imports = self.encodings::<Import<'_>>(IMPORT)?;
        let is_plain = matches!(self.memories()?[..], [only] if !only.memory64 && !only.shared);
        if !is_plain || imports.is_empty() || self.imports_memory()? {
            return None;
        }
        let mut import = Vec::new();
        write_name(&mut import, MEMORY_INSTANCE);
        // Without a name, and of any size.
        import.extend([0, MEMORY_KIND, 0, 0]);
        imports.push(&import);
        let mut section = Vec::new();
        write_length(&mut section, imports.len());
        section.extend(imports.concat());

        let (mut code, mut memory) = (HEADER.to_vec(), HEADER.to_vec());
        for &(id, body) in &self.0 {
            match id {
                IMPORT => write_section(&mut code, id, &std::mem::take(&mut section)),
                MEMORY => {
                    write_section(&mut memory, id, body);
                    write_section(&mut memory, EXPORT, &[1, 0, MEMORY_KIND, 0]);
                }
                DATA | DATA_COUNT => write_section(&mut memory, id, body),
                _ => write_section(&mut code, id, body),
            }
        }
        Some((code, memory))
    }
}
