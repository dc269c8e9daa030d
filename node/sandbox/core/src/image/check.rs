//! Admission of a binary: whether the host provides its imports and can call its exports. Needs no engine.

use super::adapt::{self, each_section};
use super::encoding::{ALIAS_SECTION, EXPORT_SECTION, IMPORT_SECTION, TYPE_SECTION};
use super::inspect::{ImageInfo, ImageKind};
use super::{Image, stacks};
use crate::error::ImageError;
use crate::host::wasip1;
use bytes::Bytes;
use euston_interfaces::{DENIED_PREFIX, Provider};
use std::collections::HashSet;
use wasmparser::{
    ComponentAlias, ComponentExport, ComponentExternalKind, ComponentImport,
    ComponentOuterAliasKind, ComponentType, ComponentTypeRef, InstanceTypeDeclaration,
    SectionLimited, TypeBounds,
};

/// Checks by its imports and exports that a node can run a binary. Describes it as it would run: a wasip1 module with WIT
/// bindings as a component.
///
/// # Errors
/// Why it cannot run, and how to rebuild it. Signatures and function bodies are checked only when a node compiles it.
pub fn check(wasm: &[u8]) -> Result<ImageInfo, ImageError> {
    admit(Bytes::copy_from_slice(wasm)).map(|(_, info)| info)
}

/// The imports that link, but fail when they are called.
pub fn unsupported_imports(info: &ImageInfo) -> Vec<String> {
    let unsupported = |import: &&String| {
        euston_interfaces::find(import).is_some_and(|row| row.provider == Provider::Unsupported)
    };
    info.imports.iter().filter(unsupported).cloned().collect()
}

/// As [`check`], and returns the binary to compile.
pub(crate) fn admit(wasm: Bytes) -> Result<(Bytes, ImageInfo), ImageError> {
    let (mut wasm, info) = adapt::componentize(wasm)?;
    let mut missing = info.imports.clone();
    match info.kind {
        ImageKind::Module => missing.retain(|import| !wasip1::provides(import)),
        ImageKind::Component => {
            stacks::refuse_built_ins(&wasm)?;
            missing.retain(|import| {
                euston_interfaces::find(import.strip_prefix(DENIED_PREFIX).unwrap_or(import))
                    .is_none()
            });
            if !missing.is_empty() {
                let harmless = type_only_imports(&wasm)?;
                missing.retain(|import| !harmless.contains(import.as_str()));
            }
            if info
                .imports
                .iter()
                .chain(&info.exports)
                .any(|name| name.contains(".0-rc-"))
            {
                wasm = adapt::release_candidates(wasm)?;
            }
        }
    }
    if !missing.is_empty() {
        return Err(ImageError::UnknownImports { imports: missing });
    }
    Image::check_entries(&info)?;
    if stacks::is_imported(&info) {
        wasm = stacks::link(&wasm, &info)?;
    }
    Ok((wasm, info))
}

/// Imported interfaces that only name types. They need nothing from the host.
fn type_only_imports(component: &[u8]) -> Result<HashSet<&str>, ImageError> {
    // For each index of the component's type space, whether it is such an interface.
    let mut types = Vec::new();
    let mut found = HashSet::new();
    each_section(component, |id, section| {
        match id {
            TYPE_SECTION => {
                for ty in SectionLimited::new(section)? {
                    types.push(is_type_only(&ty?));
                }
            }
            ALIAS_SECTION => {
                for alias in SectionLimited::new(section)? {
                    if let ComponentAlias::InstanceExport {
                        kind: ComponentExternalKind::Type,
                        ..
                    }
                    | ComponentAlias::Outer {
                        kind: ComponentOuterAliasKind::Type,
                        ..
                    } = alias?
                    {
                        types.push(false);
                    }
                }
            }
            EXPORT_SECTION => {
                for export in SectionLimited::<ComponentExport<'_>>::new(section)? {
                    types.extend((export?.kind == ComponentExternalKind::Type).then_some(false));
                }
            }
            IMPORT_SECTION => {
                for import in SectionLimited::new(section)? {
                    let ComponentImport { name, ty } = import?;
                    match ty {
                        ComponentTypeRef::Type(_) => types.push(false),
                        ComponentTypeRef::Instance(index)
                            if types.get(index as usize) == Some(&true) =>
                        {
                            found.insert(name.name);
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(found)
}

fn is_type_only(ty: &ComponentType<'_>) -> bool {
    let ComponentType::Instance(declarations) = ty else {
        return false;
    };
    !declarations.is_empty()
        && declarations.iter().all(|declaration| match declaration {
            InstanceTypeDeclaration::Export { ty, .. } => {
                matches!(ty, ComponentTypeRef::Type(TypeBounds::Eq(_)))
            }
            _ => true,
        })
}
