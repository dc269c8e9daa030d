//! Turns the large core modules of an interpreter's component into imports, so that applications share their code.
//!
//! wasmtime validates each part, and checks the types when it links them, so isolation does not depend on this module. The format
//! is in <https://github.com/WebAssembly/component-model/blob/main/design/mvp/Binary.md>.

mod core_module;
#[cfg(test)]
mod tests;

use super::encoding::{
    ALIAS_SECTION, CORE_INSTANCE_SECTION, CORE_INSTANCE_SORT, CORE_TYPE_SECTION, EXPORT_SECTION,
    HEADER_BYTES, IMPORT_SECTION, MODULE_SECTION, write_length, write_name, write_section,
};
use super::stacks::START_TYPE;
use bytes::Bytes;
use core_module::{CoreModule, MEMORY_INSTANCE, entries, sections};
use wasmparser::{
    ComponentAlias, ComponentExport, ComponentExternalKind, ComponentImport, ComponentInstance,
    ComponentOuterAliasKind, ComponentTypeRef, Instance, Parser,
};

const COMPONENT_SECTION: u8 = 4;
const INSTANCE_SECTION: u8 = 5;
const MODULE_SORT: [u8; 2] = [0, 0x11];

/// A module with less code stays in its component.
const CODE_BYTES_MIN: usize = 64 << 10;
/// Further modules stay too. Each costs a start of the compiler.
const MODULES_MAX: usize = 32;
const DEPTH_MAX: usize = 8;

/// A component in parts.
pub(crate) struct Split {
    /// The component without `modules`, which it imports.
    pub(crate) rest: Bytes,
    /// The size of the functions in `rest`.
    pub(crate) rest_code_bytes: usize,
    pub(crate) modules: Vec<Extracted>,
    pub(crate) memories: Memories,
}

pub(crate) struct Extracted {
    pub(crate) import: String,
    /// Depends only on `wasm`, and is never the digest of an image, whose code may be that of an adapted binary.
    pub(crate) key: blake3::Hash,
    pub(crate) wasm: Bytes,
}

/// Those of one sandbox. wasmtime cannot count them in a component that imports modules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Memories {
    pub(crate) count: u32,
    /// The largest initial size.
    pub(crate) pages: u64,
}

/// `None` unless the component has a shared library or a JavaScript engine, and instantiates each module and component exactly once.
pub(crate) fn split(wasm: &Bytes) -> Option<Split> {
    split_from(wasm, CODE_BYTES_MIN)
}

pub(super) fn split_from(wasm: &Bytes, code_bytes_min: usize) -> Option<Split> {
    let mut splitter = Splitter {
        wasm,
        code_bytes_min,
        scopes: Vec::new(),
        modules: Vec::new(),
        memories: Memories::default(),
        has_interpreter: false,
        rest_code_bytes: 0,
    };
    let rest = splitter.component(wasm)?.into();
    splitter.has_interpreter.then_some(Split {
        rest,
        rest_code_bytes: splitter.rest_code_bytes,
        modules: splitter.modules,
        memories: splitter.memories,
    })
}

struct Splitter<'a> {
    wasm: &'a Bytes,
    code_bytes_min: usize,
    /// From the outermost component to the current one.
    scopes: Vec<Scope>,
    modules: Vec<Extracted>,
    memories: Memories,
    has_interpreter: bool,
    rest_code_bytes: usize,
}

/// A component that is being rewritten. Its lists are by original index, and an entry is `None` once it has been instantiated.
#[derive(Default)]
struct Scope {
    output: Vec<u8>,
    /// The new index of a module, and that of the module that now has its memory.
    modules: Vec<Option<(usize, Option<usize>)>>,
    components: Vec<Option<()>>,
    /// The new indices of core instances.
    instances: Vec<usize>,
    module_count: usize,
    instance_count: usize,
    core_type_count: usize,
}

impl Splitter<'_> {
    fn component(&mut self, wasm: &[u8]) -> Option<Vec<u8>> {
        if !Parser::is_component(wasm) || self.scopes.len() == DEPTH_MAX {
            return None;
        }
        // Growing would copy the snapshot.
        let mut output = Vec::with_capacity(wasm.len());
        output.extend(wasm.get(..HEADER_BYTES)?);
        self.scopes.push(Scope {
            output,
            ..Scope::default()
        });
        for (id, body) in sections(wasm)? {
            match id {
                MODULE_SECTION => self.module(body)?,
                COMPONENT_SECTION => {
                    let nested = self.component(body)?;
                    let scope = self.scopes.last_mut()?;
                    write_section(&mut scope.output, id, &nested);
                    scope.components.push(Some(()));
                }
                CORE_INSTANCE_SECTION => self.scopes.last_mut()?.core_instances(body)?,
                ALIAS_SECTION => self.scopes.last_mut()?.aliases(body)?,
                _ => self.scopes.last_mut()?.copy(id, body)?,
            }
        }
        let scope = self.scopes.pop()?;
        (scope.modules.iter().all(Option::is_none) && scope.components.iter().all(Option::is_none))
            .then_some(scope.output)
    }

    fn module(&mut self, wasm: &[u8]) -> Option<()> {
        let module = CoreModule::read(wasm)?;
        for memory in module.memories()? {
            self.memories.count = self.memories.count.checked_add(1)?;
            self.memories.pages = self.memories.pages.max(memory.initial);
        }
        let indices =
            if module.code_bytes() < self.code_bytes_min || self.modules.len() == MODULES_MAX {
                self.rest_code_bytes += module.code_bytes();
                (
                    self.scopes.last_mut()?.add_module(MODULE_SECTION, wasm),
                    None,
                )
            } else if let Some((code, memory)) = module.without_snapshot() {
                let memory = self.scopes.last_mut()?.add_module(MODULE_SECTION, &memory);
                (self.import(code.into())?, Some(memory))
            } else {
                (self.import(self.wasm.slice_ref(wasm))?, None)
            };
        self.scopes.last_mut()?.modules.push(Some(indices));
        Some(())
    }

    /// Has the outermost component import a module, and returns its index in the current one.
    fn import(&mut self, wasm: Bytes) -> Option<usize> {
        let module = CoreModule::read(&wasm)?;
        self.has_interpreter |= module.imports_memory()?;
        let key = blake3::Hash::from(blake3::derive_key("euston shared core module", &wasm));
        let (number, root) = (self.modules.len(), self.scopes.first_mut()?);
        let import = format!("module{number}-x{key}");
        write_section(
            &mut root.output,
            CORE_TYPE_SECTION,
            &[vec![1], module.ty()?].concat(),
        );
        let mut section = vec![1, 0];
        write_name(&mut section, &import);
        section.extend(MODULE_SORT);
        write_length(&mut section, root.core_type_count);
        root.core_type_count += 1;
        let index = root.add_module(IMPORT_SECTION, &section);
        self.modules.push(Extracted { import, key, wasm });
        if self.scopes.len() == 1 {
            return Some(index);
        }
        let mut outer_alias = [&[1][..], &MODULE_SORT, &[2]].concat();
        write_length(&mut outer_alias, self.scopes.len() - 1);
        write_length(&mut outer_alias, index);
        Some(
            self.scopes
                .last_mut()?
                .add_module(ALIAS_SECTION, &outer_alias),
        )
    }
}

impl Scope {
    /// Writes a section that adds one module, and returns its index.
    fn add_module(&mut self, id: u8, body: &[u8]) -> usize {
        write_section(&mut self.output, id, body);
        self.module_count += 1;
        self.module_count - 1
    }

    fn add_instance(&mut self, entry: &[u8]) -> usize {
        write_section(
            &mut self.output,
            CORE_INSTANCE_SECTION,
            &[&[1], entry].concat(),
        );
        self.instance_count += 1;
        self.instance_count - 1
    }

    fn instantiate(&mut self, module: usize, arguments: &[(&str, usize)]) -> usize {
        let mut entry = vec![0];
        write_length(&mut entry, module);
        write_length(&mut entry, arguments.len());
        for (name, instance) in arguments {
            write_name(&mut entry, name);
            entry.push(CORE_INSTANCE_SORT);
            write_length(&mut entry, *instance);
        }
        self.add_instance(&entry)
    }

    fn core_instances(&mut self, body: &[u8]) -> Option<()> {
        for (instance, encoded) in entries(body)? {
            let index = match instance {
                Instance::FromExports(_) => self.add_instance(encoded),
                Instance::Instantiate { module_index, args } => {
                    let (module, memory) = self.modules.get_mut(module_index as usize)?.take()?;
                    let mut arguments = Vec::new();
                    for one in &args {
                        arguments.push((one.name, *self.instances.get(one.index as usize)?));
                    }
                    if let Some(memory) = memory {
                        arguments.push((MEMORY_INSTANCE, self.instantiate(memory, &[])));
                    }
                    self.instantiate(module, &arguments)
                }
            };
            self.instances.push(index);
        }
        Some(())
    }

    fn aliases(&mut self, body: &[u8]) -> Option<()> {
        let (all, mut section) = (entries(body)?, Vec::new());
        write_length(&mut section, all.len());
        for (alias, encoded) in all {
            match alias {
                ComponentAlias::CoreInstanceExport {
                    instance_index,
                    name,
                    ..
                } => {
                    // The sort, and the kind of alias.
                    section.extend(encoded.get(..3)?);
                    write_length(&mut section, *self.instances.get(instance_index as usize)?);
                    write_name(&mut section, name);
                }
                ComponentAlias::InstanceExport { kind, .. } if !is_code(kind) => {
                    section.extend(encoded)
                }
                ComponentAlias::Outer {
                    kind: ComponentOuterAliasKind::Type,
                    ..
                } => section.extend(encoded),
                _ => return None,
            }
        }
        write_section(&mut self.output, ALIAS_SECTION, &section);
        Some(())
    }

    /// Copies a section, unless it passes a module or a component on.
    fn copy(&mut self, id: u8, body: &[u8]) -> Option<()> {
        let mut kinds = Vec::new();
        match id {
            CORE_TYPE_SECTION if body == START_TYPE && self.core_type_count == 0 => {
                self.core_type_count = 1;
            }
            // The types of the imported modules would change the indices of further ones.
            CORE_TYPE_SECTION => return None,
            IMPORT_SECTION => {
                for (import, _) in entries::<ComponentImport<'_>>(body)? {
                    if let ComponentTypeRef::Module(_) | ComponentTypeRef::Component(_) = import.ty
                    {
                        return None;
                    }
                }
            }
            EXPORT_SECTION => {
                kinds.extend(
                    entries::<ComponentExport<'_>>(body)?
                        .iter()
                        .map(|(one, _)| one.kind),
                );
            }
            INSTANCE_SECTION => {
                for (instance, _) in entries(body)? {
                    match instance {
                        ComponentInstance::FromExports(all) => {
                            kinds.extend(all.iter().map(|one| one.kind))
                        }
                        ComponentInstance::Instantiate {
                            component_index,
                            args,
                        } => {
                            self.components.get_mut(component_index as usize)?.take()?;
                            kinds.extend(args.iter().map(|one| one.kind));
                        }
                    }
                }
            }
            _ => {}
        }
        (!kinds.into_iter().any(is_code)).then(|| write_section(&mut self.output, id, body))
    }
}

fn is_code(kind: ComponentExternalKind) -> bool {
    matches!(
        kind,
        ComponentExternalKind::Module | ComponentExternalKind::Component
    )
}
