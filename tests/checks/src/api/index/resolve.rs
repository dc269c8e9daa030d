//! Resolves paths through imports, re-exports and aliases.

use std::collections::BTreeSet;

use quote::ToTokens;
use syn::{Item, Type};

use super::Namespace::{self, Types, Values};
use super::{Binding, Id, Index, Source, Target, segments};

/// The lookups in progress. Imports may be cyclic.
type Stack<'a> = &'a [(Id, &'a str, Namespace)];

impl Index {
    pub fn crate_of(&self, mut id: Id) -> Id {
        while self.definitions[id].parent != id {
            id = self.definitions[id].parent;
        }
        id
    }

    /// What `path` means in `module`. `None` if it leads into the workspace, but to no known item.
    pub fn resolve(
        &self,
        module: Id,
        path: &[String],
        namespace: Namespace,
        stack: Stack,
    ) -> Option<Target> {
        let (name, prefix) = path.split_last()?;
        let scope = match prefix {
            [] => module,
            _ => match self.resolve(module, prefix, Types, stack)? {
                Target::Own(id) => id,
                Target::External(prefix) => {
                    return Some(Target::External(format!("{prefix}::{name}")));
                }
            },
        };
        match name.as_str() {
            "crate" => Some(Target::Own(self.crate_of(scope))),
            "self" => Some(Target::Own(scope)),
            "super" => Some(Target::Own(self.definitions[scope].parent)),
            _ => self
                .lookup(scope, name, namespace, false, stack)
                .or_else(|| match self.crates.get(name) {
                    _ if !prefix.is_empty() => None,
                    Some(id) => (namespace == Types).then_some(Target::Own(*id)),
                    None if self.is_generated(scope, name) => None,
                    None => Some(Target::External(name.clone())),
                }),
        }
    }

    /// Whether a name that is not defined comes from `bindgen!`: it is a WIT namespace, or an import without a source.
    fn is_generated(&self, module: Id, name: &str) -> bool {
        let is_import = |binding: &Binding| matches!(&binding.source, Source::Imported(path) if path[0] != name);
        ["wasi", "fermyon", "wasmcloud"].contains(&name)
            || self.bindings(module, name).any(is_import)
    }

    /// Finds a name of `module`, or else of its glob imports.
    fn lookup(
        &self,
        module: Id,
        name: &str,
        namespace: Namespace,
        public_only: bool,
        stack: Stack,
    ) -> Option<Target> {
        if stack.contains(&(module, name, namespace)) {
            return None;
        }
        let stack = &[stack, &[(module, name, namespace)]].concat();
        let is_visible = |binding: &&Binding| binding.is_public || !public_only;
        for binding in self.bindings(module, name) {
            let target = match &binding.source {
                Source::Defined(id, defined) => (*defined == namespace)
                    .then(|| Target::Own(self.aliased(*id, stack).unwrap_or(*id))),
                Source::Imported(path) => self.resolve(module, path, namespace, stack),
            };
            if target.is_some() {
                return target.filter(|_| is_visible(&binding));
            }
        }
        let globs = self.bindings(module, "*").filter(is_visible);
        globs
            .filter_map(|glob| self.glob_source(module, glob, stack))
            .find_map(|source| self.lookup(source, name, namespace, public_only, stack))
    }

    fn bindings(&self, module: Id, name: &str) -> impl Iterator<Item = &Binding> {
        self.definitions[module]
            .bindings
            .get(name)
            .into_iter()
            .flatten()
    }

    fn glob_source(&self, module: Id, glob: &Binding, stack: Stack) -> Option<Id> {
        match &glob.source {
            Source::Imported(path) => self.own_type(module, path, stack),
            Source::Defined(..) => None,
        }
    }

    fn own_type(&self, module: Id, path: &[String], stack: Stack) -> Option<Id> {
        match self.resolve(module, path, Types, stack)? {
            Target::Own(id) => Some(id),
            Target::External(_) => None,
        }
    }

    /// The type behind an alias that only renames it, such as `type Old<T> = New<T>`.
    fn aliased(&self, id: Id, stack: Stack) -> Option<Id> {
        let definition = &self.definitions[id];
        let Some(Item::Type(alias)) = &definition.item else {
            return None;
        };
        let Type::Path(target) = &*alias.ty else {
            return None;
        };
        let arguments = target.path.segments.last()?.arguments.to_token_stream();
        let parameters = alias.generics.split_for_impl().1.to_token_stream();
        let target = self.own_type(definition.parent, &segments(&target.path), stack);
        target.filter(|_| arguments.to_string() == parameters.to_string())
    }

    /// The names of a module, with those of its glob imports.
    fn names(&self, module: Id) -> BTreeSet<&String> {
        let (mut pending, mut seen) = (vec![module], BTreeSet::new());
        while let Some(module) = pending.pop() {
            if seen.insert(module) {
                pending.extend(
                    self.bindings(module, "*")
                        .filter_map(|glob| self.glob_source(module, glob, &[])),
                );
            }
        }
        let names = seen
            .into_iter()
            .flat_map(|id| self.definitions[id].bindings.keys());
        names.filter(|name| *name != "*").collect()
    }

    /// Every path that a user can name.
    pub fn exports(&self) -> Vec<(String, Namespace, Target)> {
        let mut exports = Vec::new();
        let mut pending = Vec::from_iter(
            self.crates
                .iter()
                .map(|(name, id)| (name.clone(), *id, Vec::new())),
        );
        while let Some((prefix, module, mut ancestors)) = pending.pop() {
            if self.definitions[module].is_internal || ancestors.contains(&module) {
                continue;
            }
            ancestors.push(module);
            for name in self.names(module) {
                for namespace in [Types, Values] {
                    let path = format!("{prefix}::{name}");
                    match self.lookup(module, name, namespace, true, &[]) {
                        Some(Target::Own(id)) if self.definitions[id].item.is_none() => {
                            pending.push((path, id, ancestors.clone()))
                        }
                        Some(target) => exports.push((path, namespace, target)),
                        None => {}
                    }
                }
            }
            exports.push((prefix, Types, Target::Own(module)));
        }
        exports
    }
}
