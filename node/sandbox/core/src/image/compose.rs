//! Composes a Spin component with its dependencies and its HTTP middleware.

use super::adapt::{self, tooling};
use super::encoding::IMPORT_SECTION;
use super::inspect::{ImageInfo, ImageKind};
use crate::error::ImageError;
use bytes::Bytes;
use euston_interfaces::{DENIED_PREFIX, TABLE, split};
use wac_graph::types::{Package, are_semver_compatible};
use wac_graph::{CompositionGraph, EncodeOptions, NodeId};

/// What middleware exports, and imports to pass a request on.
const HANDLER: &str = "wasi:http/handler@0.3.0";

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
        encode(&graph)
    })
}

/// Returns one HTTP handler that passes requests through `middleware`, outermost first, and then to `wasm`. Only
/// [`Dependency::wasm`] and [`Dependency::inherit`] apply. Blocks.
///
/// # Errors
/// A part does not handle requests with WASI 0.3, or middleware does not pass them on.
pub fn compose_middleware(wasm: Bytes, middleware: &[Dependency]) -> Result<Bytes, ImageError> {
    if middleware.is_empty() {
        return Ok(wasm);
    }
    tooling("compose the component with its middleware", || {
        let mut graph = CompositionGraph::new();
        let mut next = wrap(&mut graph, "component", wasm, &Inherit::All, None)?;
        for (index, layer) in middleware.iter().enumerate().rev() {
            let (name, wasm) = (format!("middleware{}", index + 1), layer.wasm.clone());
            next = wrap(&mut graph, &name, wasm, &layer.inherit, Some(next))
                .map_err(|error| format!("middleware {}: {error}", index + 1))?;
        }
        graph.export(next, HANDLER).map_err(chain)?;
        encode(&graph)
    })
}

/// Adds a handler that calls `next`, and returns its export.
fn wrap(
    graph: &mut CompositionGraph,
    name: &str,
    wasm: Bytes,
    inherit: &Inherit,
    next: Option<NodeId>,
) -> Result<NodeId, String> {
    let (instance, info) = instantiate(graph, name, wasm, inherit)?;
    let require = |names: &[String], verb| match names.iter().any(|name| name == HANDLER) {
        true => Ok(()),
        false => Err(format!(
            "it does not {verb} {HANDLER}; rebuild it for WASI 0.3.0, as with Spin's Rust SDK 7"
        )),
    };
    require(&info.exports, "export")?;
    if let Some(next) = next {
        require(&info.imports, "import")?;
        (graph.set_instantiation_argument(instance, HANDLER, next)).map_err(chain)?;
    }
    graph
        .alias_instance_export(instance, HANDLER)
        .map_err(chain)
}

fn encode(graph: &CompositionGraph) -> Result<Bytes, String> {
    // wasmtime validates it when it compiles.
    let options = EncodeOptions {
        validate: false,
        ..EncodeOptions::default()
    };
    graph.encode(options).map(Bytes::from).map_err(chain)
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
