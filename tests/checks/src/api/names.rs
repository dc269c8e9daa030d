//! Prints syntax with one name for each type, wherever the type is defined and however it is imported.

use std::collections::BTreeMap;

use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{FnArg, Generics, Item, Signature, Type};

use super::index::{Id, Index, Namespace, Target, segments};
use super::listing::Listing;

/// Prefixes of external paths, and their usual spelling.
const SYNONYMS: &[(&str, &str)] = &[
    ("core::", "std::"),
    ("std::fmt::Debug", "Debug"),
    ("std::future::Future", "Future"),
    ("std::hash::Hash", "Hash"),
    ("std::result::Result", "Result"),
    ("axum::http::", "http::"),
    ("axum::body::Bytes", "bytes::Bytes"),
    ("hyper::body::Bytes", "bytes::Bytes"),
];

/// The name of each exported type: its released one, or else its shortest path.
pub struct Names<'a> {
    pub index: &'a Index,
    pub exported: BTreeMap<Id, String>,
}

impl<'a> Names<'a> {
    pub fn new(
        index: &'a Index,
        exports: &[(String, Namespace, Target)],
        released: &Listing,
    ) -> Self {
        let mut names = Self {
            index,
            exported: BTreeMap::new(),
        };
        let mut candidates = Vec::new();
        for export in exports {
            if let (path, Namespace::Types, Target::Own(id)) = export {
                let is_alias = !path.ends_with(&format!("::{}", index.definitions[*id].name))
                    || !path.starts_with(&format!(
                        "{}::",
                        index.definitions[index.crate_of(*id)].name
                    ));
                candidates.push((
                    !released.describes(path),
                    is_alias,
                    path.len(),
                    path.clone(),
                    *id,
                ));
                let unexported = names.of(*id);
                if released.describes(&unexported) {
                    candidates.push((false, true, usize::MAX, unexported, *id));
                }
            }
        }
        candidates.sort();
        for (.., path, id) in candidates {
            names.exported.entry(id).or_insert(path);
        }
        names
    }

    /// A type without a public path can still reach users through a signature.
    pub fn of(&self, id: Id) -> String {
        let unexported = || format!("unexported::{}", self.index.definitions[id].name);
        self.exported.get(&id).cloned().unwrap_or_else(unexported)
    }

    pub fn printer(&self, module: Id) -> Printer<'_> {
        Printer {
            names: self,
            module,
            self_type: None,
            mentioned: Vec::new(),
            has_unknown: false,
        }
    }
}

/// Prints syntax of one module.
pub struct Printer<'a> {
    names: &'a Names<'a>,
    module: Id,
    /// Within an `impl` block, the type to print as `Self`.
    pub self_type: Option<String>,
    /// The workspace's types that were printed, in order.
    pub mentioned: Vec<Id>,
    /// Whether a path led to an item that a macro generates.
    pub has_unknown: bool,
}

impl Printer<'_> {
    pub fn print<T: Clone + ToTokens>(
        &mut self,
        syntax: &T,
        visit: fn(&mut Self, &mut T),
    ) -> String {
        let mut syntax = syntax.clone();
        visit(self, &mut syntax);
        text(&syntax)
    }

    pub fn ty(&mut self, ty: &Type) -> String {
        self.print(ty, Self::visit_type_mut)
    }

    pub fn path(&mut self, path: &syn::Path) -> String {
        self.print(path, Self::visit_path_mut)
    }

    /// The parameters, and the `where` clause.
    pub fn generics(&mut self, generics: &Generics) -> (String, String) {
        let clause = generics.where_clause.as_ref();
        let clause =
            clause.map(|clause| format!(" {}", self.print(clause, Self::visit_where_clause_mut)));
        (
            self.print(generics, Self::visit_generics_mut),
            clause.unwrap_or_default(),
        )
    }

    /// Omits the names of parameters, which callers do not depend on.
    pub fn signature(&mut self, name: &str, signature: &Signature) -> String {
        let Signature {
            constness,
            asyncness,
            unsafety,
            abi,
            ..
        } = signature;
        let keywords = quote::quote!(#constness #asyncness #unsafety #abi fn);
        let (parameters, clause) = self.generics(&signature.generics);
        let inputs = Vec::from_iter(signature.inputs.iter().map(|input| match input {
            FnArg::Receiver(receiver) => self.ty(&receiver.ty).replace("Self", "self"),
            FnArg::Typed(input) => self.ty(&input.ty),
        }));
        let output = match &signature.output {
            syn::ReturnType::Default => String::new(),
            syn::ReturnType::Type(_, ty) => format!(" -> {}", self.ty(ty)),
        };
        format!(
            "{keywords} {name}{parameters}({}){output}{clause}",
            inputs.join(", ")
        )
    }

    fn resolve(&self, path: &syn::Path) -> Option<Target> {
        self.names
            .index
            .resolve(self.module, &segments(path), Namespace::Types, &[])
    }
}

impl VisitMut for Printer<'_> {
    fn visit_type_mut(&mut self, ty: &mut Type) {
        let definitions = &self.names.index.definitions;
        if let Type::Path(path) = ty
            && let Some(Target::Own(id)) = self.resolve(&path.path)
            && let Some(Item::Type(alias)) = &definitions[id].item
            && alias.generics.params.is_empty()
        {
            *ty = (*alias.ty).clone();
            let module = std::mem::replace(&mut self.module, definitions[id].parent);
            self.visit_type_mut(ty);
            self.module = module;
            return;
        }
        visit_mut::visit_type_mut(self, ty);
        if self.self_type.as_ref().is_some_and(|own| *own == text(ty)) {
            *ty = syn::parse_quote!(Self);
        }
    }

    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        let name = match self.resolve(path) {
            Some(Target::Own(id)) => {
                self.mentioned.push(id);
                self.names.of(id)
            }
            Some(Target::External(name)) => SYNONYMS.iter().fold(name, |name, (prefix, usual)| {
                match name.strip_prefix(prefix) {
                    Some(rest) => format!("{usual}{rest}"),
                    None => name,
                }
            }),
            None => {
                self.has_unknown = true;
                segments(path).join("::")
            }
        };
        visit_mut::visit_path_mut(self, path);
        let arguments = path.segments.last().map(|last| last.arguments.clone());
        *path = syn::parse_str(&name).expect("a name consists of identifiers");
        if let Some(last) = path.segments.last_mut() {
            last.arguments = arguments.unwrap_or_default();
        }
    }
}

/// Tokens with conventional spacing, and without the trailing commas that depend on line breaks.
pub fn text(syntax: &impl ToTokens) -> String {
    let mut text = syntax.to_token_stream().to_string();
    for spaced in [" :: ", " <", "< ", " >", " ,", " :", " ;", "& ", "? "] {
        text = text.replace(spaced, spaced.trim());
    }
    text.replace(",>", ">")
        .replace(",)", ")")
        .trim_end_matches(',')
        .to_owned()
}
