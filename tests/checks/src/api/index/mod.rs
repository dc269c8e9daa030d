//! Loads the modules, items and imports of crates.

mod resolve;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use syn::{Attribute, Fields, Item, ItemImpl, UseTree, Visibility};

use super::read;

/// A position in [`Index::definitions`].
pub type Id = usize;

/// A module and a function, for example, may share a name.
#[derive(Clone, Copy, PartialEq)]
pub enum Namespace {
    Types,
    Values,
}
use Namespace::{Types, Values};

pub enum Target {
    Own(Id),
    External(String),
}

/// An item or a module.
#[derive(Default)]
pub struct Definition {
    pub name: String,
    /// The enclosing module. For a crate, the crate itself.
    pub parent: Id,
    /// `None` for a module.
    pub item: Option<Item>,
    /// The protobuf declarations from which a module is generated.
    pub protobuf: Vec<String>,
    is_internal: bool,
    /// A module's names. Glob imports are under `*`.
    bindings: BTreeMap<String, Vec<Binding>>,
}

struct Binding {
    is_public: bool,
    source: Source,
}

enum Source {
    Defined(Id, Namespace),
    Imported(Vec<String>),
}

#[derive(Default)]
pub struct Index {
    pub definitions: Vec<Definition>,
    /// Each `impl` block, with its module.
    pub impls: Vec<(Id, ItemImpl)>,
    crates: BTreeMap<String, Id>,
}

impl Index {
    /// Adds the crate whose root `file` contains `text`.
    pub fn add_crate(&mut self, name: &str, text: &str, file: &Path) -> Result<()> {
        let syntax = parse(text, file)?;
        let id = self.define(self.definitions.len(), name);
        self.definitions[id].is_internal = is_hidden(&syntax.attrs);
        self.crates.insert(name.to_owned(), id);
        self.add_items(id, syntax.items, &file.with_file_name(""))
    }

    fn define(&mut self, parent: Id, name: &str) -> Id {
        self.definitions.push(Definition {
            name: name.to_owned(),
            parent,
            ..Definition::default()
        });
        self.definitions.len() - 1
    }

    fn bind(&mut self, module: Id, name: &str, visibility: &Visibility, source: Source) {
        let bindings = self.definitions[module]
            .bindings
            .entry(name.to_owned())
            .or_default();
        bindings.push(Binding {
            is_public: is_public(visibility),
            source,
        });
        // An external import matches in both namespaces, so definitions come first.
        bindings.sort_by_key(|binding| matches!(binding.source, Source::Imported(_)));
    }

    fn add_items(&mut self, module: Id, items: Vec<Item>, folder: &Path) -> Result<()> {
        for item in items {
            match item {
                Item::Use(item) if is_compiled(&item.attrs) => {
                    self.add_import(module, &item.vis, Vec::new(), &item.tree)
                }
                Item::Impl(item) if is_compiled(&item.attrs) => self.impls.push((module, item)),
                Item::Mod(item) if is_compiled(&item.attrs) => {
                    self.add_module(module, item, folder)?
                }
                Item::Macro(item) if segments(&item.mac.path) == ["tonic", "include_proto"] => {
                    let package: syn::LitStr = item.mac.parse_body()?;
                    self.definitions[module].protobuf = protobuf(folder, &package.value())?;
                }
                item => self.add_item(module, item),
            }
        }
        Ok(())
    }

    fn add_module(&mut self, parent: Id, module: syn::ItemMod, folder: &Path) -> Result<()> {
        let name = module.ident.to_string();
        let id = self.define(parent, &name);
        // Other hidden modules contain released names.
        self.definitions[id].is_internal = name == "internal" && is_hidden(&module.attrs);
        self.bind(parent, &name, &module.vis, Source::Defined(id, Types));
        let folder = folder.join(name.trim_start_matches("r#"));
        let items = match module.content {
            Some((_, items)) => items,
            None => {
                let file = Some(folder.join("mod.rs")).filter(|file| file.exists());
                let file = file.unwrap_or_else(|| folder.with_extension("rs"));
                parse(&read(&file)?, &file)?.items
            }
        };
        self.add_items(id, items, &folder)
    }

    fn add_item(&mut self, module: Id, item: Item) {
        let (attributes, visibility, name, namespace) = match &item {
            Item::Const(item) => (&item.attrs, &item.vis, &item.ident, Values),
            Item::Static(item) => (&item.attrs, &item.vis, &item.ident, Values),
            Item::Fn(item) => (&item.attrs, &item.vis, &item.sig.ident, Values),
            Item::Struct(item) => (&item.attrs, &item.vis, &item.ident, Types),
            Item::Enum(item) => (&item.attrs, &item.vis, &item.ident, Types),
            Item::Trait(item) => (&item.attrs, &item.vis, &item.ident, Types),
            Item::Type(item) => (&item.attrs, &item.vis, &item.ident, Types),
            _ => return,
        };
        if !is_compiled(attributes) {
            return;
        }
        let name = name.to_string();
        let id = self.define(module, &name);
        self.bind(module, &name, visibility, Source::Defined(id, namespace));
        // The constructor of a tuple or unit struct, which an alias does not provide.
        if let Item::Struct(item) = &item
            && !matches!(item.fields, Fields::Named(_))
            && is_exhaustive(attributes)
            && item.fields.iter().all(|field| is_public(&field.vis))
        {
            self.bind(module, &name, visibility, Source::Defined(id, Values));
        }
        self.definitions[id].item = Some(item);
    }

    fn add_import(
        &mut self,
        module: Id,
        visibility: &Visibility,
        mut path: Vec<String>,
        tree: &UseTree,
    ) {
        let (last, name) = match tree {
            UseTree::Path(tree) => {
                path.push(tree.ident.to_string());
                return self.add_import(module, visibility, path, &tree.tree);
            }
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.add_import(module, visibility, path.clone(), tree);
                }
                return;
            }
            UseTree::Glob(_) => return self.bind(module, "*", visibility, Source::Imported(path)),
            UseTree::Name(tree) => (&tree.ident, None),
            UseTree::Rename(tree) => (&tree.ident, Some(tree.rename.to_string())),
        };
        path.extend((last != "self").then(|| last.to_string()));
        let name = name.or(path.last().cloned()).unwrap_or_default();
        // A macro such as `anyhow::anyhow` does not hide its crate.
        if is_public(visibility) || path.first() != Some(&name) {
            self.bind(module, &name, visibility, Source::Imported(path));
        }
    }
}

fn parse(text: &str, file: &Path) -> Result<syn::File> {
    let tokens = text.parse().map_err(syn::Error::from);
    let syntax = tokens.map(without_bodies).and_then(syn::parse2);
    syntax.with_context(|| format!("parsing {}", file.display()))
}

/// Empties the bodies of functions, which would take most of the parser's time.
fn without_bodies(tokens: TokenStream) -> TokenStream {
    let (mut after_fn, mut in_signature) = (false, false);
    let prune = |token| {
        // The type `fn(u8)` has no name and no body.
        in_signature |= after_fn && matches!(token, TokenTree::Ident(_));
        after_fn = matches!(&token, TokenTree::Ident(word) if word == "fn");
        in_signature &= !matches!(&token, TokenTree::Punct(mark) if mark.as_char() == ';');
        match token {
            TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
                let content = match std::mem::take(&mut in_signature) {
                    true => TokenStream::new(),
                    false => without_bodies(group.stream()),
                };
                Group::new(Delimiter::Brace, content).into()
            }
            token => token,
        }
    };
    tokens.into_iter().map(prune).collect()
}

/// The top-level declarations of a package in the crate's `proto` folder, each on one line without comments.
fn protobuf(module_folder: &Path, package: &str) -> Result<Vec<String>> {
    let mut folders = module_folder.ancestors().map(|folder| folder.join("proto"));
    let folder = folders
        .find(|folder| folder.is_dir())
        .context("no proto folder")?;
    let mut declarations = Vec::new();
    for file in std::fs::read_dir(folder)? {
        let text = read(&file?.path())?;
        let Some((_, text)) = text.split_once(&format!("package {package};")) else {
            continue;
        };
        let mut open = String::new();
        for line in text.lines().filter_map(|line| line.split("//").next()) {
            open.extend(line.split_whitespace().flat_map(|word| [word, " "]));
            if open.matches('{').count() == open.matches('}').count() {
                declarations.extend(open.contains('{').then(|| open.trim().to_owned()));
                open.clear();
            }
        }
    }
    Ok(declarations)
}

pub fn segments(path: &syn::Path) -> Vec<String> {
    path.segments
        .iter()
        .map(|segment| segment.ident.to_string())
        .collect()
}

pub fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

pub fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes
        .iter()
        .any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

fn is_hidden(attributes: &[Attribute]) -> bool {
    arguments(attributes, "doc").any(|text| text == "hidden")
}

/// Whether an item is part of the product on Linux.
pub fn is_compiled(attributes: &[Attribute]) -> bool {
    arguments(attributes, "cfg").all(|condition| {
        let for_tests = condition.contains("test") || condition.contains("fuzzing");
        for_tests == condition.starts_with("not(")
    })
}

/// The text within each `#[name(...)]`, without spaces.
pub fn arguments(attributes: &[Attribute], name: &str) -> impl Iterator<Item = String> {
    let lists = attributes
        .iter()
        .filter_map(|attribute| attribute.meta.require_list().ok());
    lists
        .filter(move |list| list.path.is_ident(name))
        .map(|list| list.tokens.to_string().replace(' ', ""))
}
