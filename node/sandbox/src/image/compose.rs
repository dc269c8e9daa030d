//! Composes a Spin component with its dependencies.

use super::adapt::{self, IMPORT_SECTION, tooling};
use super::inspect::{ImageInfo, ImageKind};
use crate::error::ImageError;
use bytes::Bytes;
use euston_interfaces::{DENIED_PREFIX, TABLE, split};
use wac_graph::types::{Package, are_semver_compatible};
use wac_graph::{CompositionGraph, EncodeOptions, NodeId};

/// A component that satisfies imports of another.
#[derive(Debug, Clone)]
pub struct Dependency {
    /// The imports that it satisfies: a plain name, a package or an interface, with or without a version.
    pub name: String,
    /// Its binary.
    pub wasm: Bytes,
    /// The export to use; by default the one with the import's name.
    pub export: Option<String>,
    /// Which of the component's permissions it has.
    pub inherit: Inherit,
}

/// The permissions that a dependency inherits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inherit {
    /// All of them.
    All,
    /// These, by their names in Spin's manifest, such as `variables`.
    Only(Vec<String>),
}

/// Returns one component that contains `wasm` and its dependencies. Blocks.
///
/// # Errors
/// A dependency matches no import, lacks an export, or has another type.
pub fn compose(wasm: &[u8], dependencies: &[Dependency]) -> Result<Bytes, ImageError> {
    let wasm = Bytes::copy_from_slice(wasm);
    if dependencies.is_empty() {
        return Ok(wasm);
    }
    tooling("compose the component with its dependencies", || {
        let mut graph = CompositionGraph::new();
        let (main, info) = instantiate(&mut graph, "component", wasm, &Inherit::All)?;
        for (index, dependency) in dependencies.iter().enumerate() {
            plug(&mut graph, (main, &info), index, dependency)
                .map_err(|error| format!("dependency {:?}: {error}", dependency.name))?;
        }
        for name in &info.exports {
            let export = graph.alias_instance_export(main, name).map_err(chain)?;
            graph.export(export, name).map_err(chain)?;
        }
        // wasmtime validates it when it compiles.
        let options = EncodeOptions {
            validate: false,
            ..EncodeOptions::default()
        };
        graph.encode(options).map(Bytes::from).map_err(chain)
    })
}

fn plug(
    graph: &mut CompositionGraph,
    (main, info): (NodeId, &ImageInfo),
    index: usize,
    dependency: &Dependency,
) -> Result<(), String> {
    let imports: Vec<_> = info
        .imports
        .iter()
        .filter(|import| satisfies(&dependency.name, import))
        .collect();
    if imports.is_empty() {
        return Err("it matches none of the component's imports".to_owned());
    }
    let (instance, offered) = instantiate(
        graph,
        &format!("dependency{index}"),
        dependency.wasm.clone(),
        &dependency.inherit,
    )?;
    let mut missing = Vec::new();
    for &import in &imports {
        let wanted = dependency.export.as_ref().unwrap_or(import);
        let compatible = offered
            .exports
            .iter()
            .filter(|name| are_semver_compatible(name, wanted));
        let Some(name) = compatible.max_by_key(|name| *name == wanted) else {
            missing.push(wanted);
            continue;
        };
        let export = graph.alias_instance_export(instance, name).map_err(chain)?;
        graph
            .set_instantiation_argument(main, import, export)
            .map_err(chain)?;
    }
    // A package often has an interface of types that nothing exports. Admission reports any other import that is left.
    if missing.len() == imports.len() {
        return Err(format!("it does not export {:?}", missing[0]));
    }
    Ok(())
}

fn instantiate(
    graph: &mut CompositionGraph,
    name: &str,
    wasm: Bytes,
    inherit: &Inherit,
) -> Result<(NodeId, ImageInfo), String> {
    let (mut wasm, info) = adapt::componentize(wasm).map_err(chain)?;
    if info.kind == ImageKind::Module {
        return Err("it is a core module without WIT bindings".to_owned());
    }
    if let Inherit::Only(inherited) = inherit {
        wasm = deny(wasm, inherited)?;
    }
    let package = Package::from_bytes(name, None, wasm, graph.types_mut())
        .map_err(|error| format!("{error:#}"))?;
    let package = graph.register_package(package).map_err(chain)?;
    Ok((graph.instantiate(package), info))
}

/// Redirects the imports that need a permission which is not inherited.
fn deny(component: Bytes, inherited: &[String]) -> Result<Bytes, String> {
    let is_known =
        |name: &str| name == "ai_models" || TABLE.iter().any(|row| row.inherited_as == Some(name));
    if let Some(unknown) = inherited.iter().find(|name| !is_known(name)) {
        return Err(format!(
            "{unknown:?} is not a permission that can be inherited"
        ));
    }
    let renamed = adapt::rename(component, |section, import| {
        // At any version: composition merges an import with a compatible one of the component.
        let permission = euston_interfaces::any_version(import).find_map(|row| row.inherited_as)?;
        let denied = section == IMPORT_SECTION && !inherited.iter().any(|name| name == permission);
        denied.then(|| format!("{DENIED_PREFIX}{import}"))
    });
    renamed.map_err(chain)
}

/// Whether a dependency's name covers an import.
fn satisfies(dependency: &str, import: &str) -> bool {
    let ((wanted, version), (name, _)) = (split(dependency), split(import));
    let is_package = name
        .split_once('/')
        .is_some_and(|(package, _)| package == wanted);
    (name == wanted || is_package)
        && (version.is_empty() || are_semver_compatible(&format!("{name}@{version}"), import))
}

fn chain(error: impl std::error::Error + Send + Sync + 'static) -> String {
    crate::error::wasmtime_chain(&wasmtime::Error::new(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_covers_an_interface_or_a_package() {
        for (dependency, import, expect) in [
            ("a:b/c", "a:b/c@1.0.0", true),
            ("a:b", "a:b/c@1.0.0", true),
            ("a:b@1.0.0", "a:b/c@1.0.0", true),
            ("a:b@2.0.0", "a:b/c@1.0.0", false),
            ("a:b", "a:bc/c", false),
            ("a:b/d", "a:b/c", false),
            ("plain", "plain", true),
        ] {
            assert_eq!(
                satisfies(dependency, import),
                expect,
                "{dependency} {import}"
            );
        }
    }
}
