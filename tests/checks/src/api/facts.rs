//! States what a program may rely on for each public item.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit_mut::VisitMut;
use syn::{Attribute, Fields, Generics, ImplItem, Item, ItemImpl, ItemTrait, TraitItem};

use super::index::{
    Id, Index, Namespace, Target, arguments, is_compiled, is_exhaustive, is_public,
};
use super::listing::{IMPLEMENTS, Listing, REQUIRES, SAME_AS};
use super::names::{Names, Printer, text};

/// Lists the API, and names types as `released` does.
pub fn list(index: &Index, released: &Listing) -> Listing {
    let exports = index.exports();
    let names = Names::new(index, &exports, released);
    let impls = impls_by_type(&names);
    let mut listing = Listing::default();
    let mut pending = Vec::new();
    for (path, namespace, target) in exports {
        match target {
            Target::External(name) => listing.add(&path, &format!("type = {name}")),
            Target::Own(id) => match (namespace, &index.definitions[id].item) {
                (Namespace::Values, Some(Item::Struct(_))) => listing.add(&path, "constructor"),
                (Namespace::Types, Some(_)) if names.of(id) != path => {
                    listing.add(&path, &format!("{SAME_AS}{}", names.of(id)))
                }
                _ => pending.push((path, id)),
            },
        }
    }
    let mut seen = BTreeSet::from_iter(pending.iter().map(|(_, id)| *id));
    while let Some((path, id)) = pending.pop() {
        let definition = &index.definitions[id];
        let mut facts = Facts {
            names: &names,
            lines: definition.protobuf.clone(),
            traits: BTreeSet::new(),
        };
        let mut printer = names.printer(definition.parent);
        match &definition.item {
            Some(item) => facts.item(&mut printer, item),
            None => facts.lines.push("mod".to_owned()),
        }
        for (module, block) in impls.get(&id).into_iter().flatten() {
            printer
                .mentioned
                .extend(facts.impl_block(&path, *module, block));
        }
        if !facts.traits.is_empty() {
            facts.lines.push(words(IMPLEMENTS, facts.traits));
        }
        facts.lines.iter().for_each(|fact| listing.add(&path, fact));
        let reached = printer.mentioned.into_iter().filter(|id| seen.insert(*id));
        pending.extend(reached.map(|id| (names.of(id), id)));
    }
    listing
}

/// Assigns each block to the first of the workspace's items in its header. Omits blocks that need another, private item.
fn impls_by_type<'a>(names: &Names<'a>) -> BTreeMap<Id, Vec<(Id, &'a ItemImpl)>> {
    let mut impls: BTreeMap<Id, Vec<_>> = BTreeMap::new();
    for (module, block) in &names.index.impls {
        let mut printer = names.printer(*module);
        printer.ty(&block.self_ty);
        if let Some((_, path, _)) = &block.trait_ {
            printer.path(path);
        }
        if let [first, others @ ..] = &printer.mentioned[..]
            && !printer.has_unknown
            && others
                .iter()
                .all(|id| id == first || names.exported.contains_key(id))
        {
            impls.entry(*first).or_default().push((*module, block));
        }
    }
    impls
}

fn words(start: &str, words: impl IntoIterator<Item = String>) -> String {
    words
        .into_iter()
        .fold(start.to_owned(), |line, word| line + " " + &word)
}

/// The facts about one item.
struct Facts<'a> {
    names: &'a Names<'a>,
    lines: Vec<String>,
    traits: BTreeSet<String>,
}

impl Facts<'_> {
    fn item(&mut self, printer: &mut Printer, item: &Item) {
        match item {
            Item::Fn(item) => self.lines.push(printer.signature("", &item.sig)),
            Item::Const(item) => self.lines.push(format!("const: {}", printer.ty(&item.ty))),
            Item::Static(item) => self.lines.push(format!("static: {}", printer.ty(&item.ty))),
            Item::Type(item) => {
                let (parameters, _) = printer.generics(&item.generics);
                self.lines
                    .push(format!("type{parameters} = {}", printer.ty(&item.ty)));
            }
            Item::Struct(item) => {
                self.header(printer, "struct", &item.generics, &item.attrs);
                self.fields(printer, "", &item.fields, &item.attrs);
            }
            Item::Enum(item) => {
                self.header(printer, "enum", &item.generics, &item.attrs);
                let variants = item
                    .variants
                    .iter()
                    .filter(|variant| is_compiled(&variant.attrs));
                for variant in variants.clone() {
                    let name = &variant.ident;
                    self.fields(
                        printer,
                        &format!("variant {name} "),
                        &variant.fields,
                        &variant.attrs,
                    );
                    if let Some((_, value)) = &variant.discriminant {
                        self.lines.push(format!("variant {name} = {}", text(value)));
                    }
                }
                // In order, because casts and derived comparisons depend on it.
                if is_exhaustive(&item.attrs) {
                    self.lines.push(words(
                        "only variants:",
                        variants.map(|variant| variant.ident.to_string()),
                    ));
                }
            }
            Item::Trait(item) => self.trait_items(printer, item),
            _ => {}
        }
    }

    fn header(
        &mut self,
        printer: &mut Printer,
        keyword: &str,
        generics: &Generics,
        attributes: &[Attribute],
    ) {
        let (parameters, clause) = printer.generics(generics);
        self.lines.push(format!("{keyword}{parameters}{clause}"));
        for list in arguments(attributes, "derive") {
            for path in list.split(',').flat_map(syn::parse_str::<syn::Path>) {
                match printer.path(&path).as_str() {
                    "thiserror::Error" => self
                        .traits
                        .extend(["std::error::Error", "std::fmt::Display"].map(str::to_owned)),
                    name => self.traits.extend([name.to_owned()]),
                }
            }
        }
    }

    /// The public fields, and whether a literal can name all fields. `variant` is empty for a struct.
    fn fields(
        &mut self,
        printer: &mut Printer,
        variant: &str,
        fields: &Fields,
        attributes: &[Attribute],
    ) {
        let mut is_closed = is_exhaustive(attributes);
        let mut public = BTreeMap::new();
        for (field, member) in fields
            .iter()
            .zip(fields.members())
            .filter(|(field, _)| is_compiled(&field.attrs))
        {
            if variant.is_empty() && !is_public(&field.vis) {
                is_closed = false;
                continue;
            }
            let ty = printer.ty(&field.ty);
            if field
                .attrs
                .iter()
                .any(|attribute| attribute.path().is_ident("from"))
            {
                self.lines.push(format!("impl From<{ty}> for Self"));
            }
            public.insert(text(&member), ty);
        }
        let typed = public.iter().map(|(name, ty)| format!("{name}: {ty}"));
        if variant.is_empty() || !is_closed {
            self.lines
                .extend(typed.map(|field| format!("{variant}field {field}")));
            self.lines
                .extend((!variant.is_empty()).then(|| format!("{variant}{{..}}")));
            self.lines
                .extend(is_closed.then(|| words("only fields:", public.into_keys())));
        } else if matches!(fields, Fields::Unit) {
            self.lines.push(variant.trim_end().to_owned());
        } else {
            self.lines
                .push(format!("{variant}{{{}}}", Vec::from_iter(typed).join(", ")));
        }
    }

    fn trait_items(&mut self, printer: &mut Printer, item: &ItemTrait) {
        let keyword = if item.unsafety.is_some() {
            "unsafe trait"
        } else {
            "trait"
        };
        self.header(printer, keyword, &item.generics, &[]);
        // The attribute changes the signatures of asynchronous methods.
        let mut macros = item.attrs.iter().map(|attribute| text(attribute.path()));
        let is_boxed = macros.any(|name| name.ends_with("async_trait"));
        self.lines
            .push(words("supertraits:", bounds(printer, &item.supertraits)));
        let mut required = BTreeSet::new();
        for member in &item.items {
            let (name, has_default, fact) = match member {
                TraitItem::Fn(member) if is_compiled(&member.attrs) => {
                    let name = &member.sig.ident;
                    let mut signature = printer.signature(&name.to_string(), &member.sig);
                    if is_boxed && member.sig.asyncness.is_some() {
                        signature.insert_str(0, "#[async_trait] ");
                    }
                    (name, member.default.is_some(), signature)
                }
                TraitItem::Const(member) => {
                    let fact = format!("const {}: {}", member.ident, printer.ty(&member.ty));
                    (&member.ident, member.default.is_some(), fact)
                }
                TraitItem::Type(member) => {
                    let (parameters, clause) = printer.generics(&member.generics);
                    let start = format!("type {}{parameters}{clause}:", member.ident);
                    (
                        &member.ident,
                        false,
                        words(&start, bounds(printer, &member.bounds)),
                    )
                }
                _ => continue,
            };
            self.lines.push(fact);
            required.extend((!has_default).then(|| name.to_string()));
        }
        self.lines.push(words(REQUIRES, required));
    }

    /// Adds a block of the item `path`, and returns the types that it exposes.
    fn impl_block(&mut self, path: &str, module: Id, block: &ItemImpl) -> Vec<Id> {
        let mut printer = self.names.printer(module);
        let self_type = printer.ty(&block.self_ty);
        let (parameters, clause) = printer.generics(&block.generics);
        let is_plain = self_type == path && block.generics.type_params().count() == 0;
        let subject = if self_type == path {
            "Self"
        } else {
            &self_type
        };
        printer.self_type = Some(self_type.clone());
        let prefix = match &block.trait_ {
            None if is_plain => String::new(),
            None => format!("impl{parameters} {subject}{clause}: "),
            Some((_, name, _)) => {
                let name = printer.path(name).replace("<'de>", "");
                let header = format!("impl{parameters} {name} for {subject}{clause}");
                if is_plain && !name.contains('<') {
                    self.traits.insert(name);
                } else {
                    self.lines.push(header.clone());
                }
                header + ": "
            }
        };
        for member in &block.items {
            let fact = match member {
                ImplItem::Fn(member) if is_public(&member.vis) && is_compiled(&member.attrs) => {
                    printer.signature(&member.sig.ident.to_string(), &member.sig)
                }
                ImplItem::Const(member) if is_public(&member.vis) && is_compiled(&member.attrs) => {
                    format!("const {}: {}", member.ident, printer.ty(&member.ty))
                }
                ImplItem::Type(member) => {
                    format!("type {} = {}", member.ident, printer.ty(&member.ty))
                }
                _ => continue,
            };
            self.lines.push(format!("{prefix}{fact}"));
        }
        printer.mentioned
    }
}

fn bounds<'a>(
    printer: &mut Printer,
    bounds: impl IntoIterator<Item = &'a syn::TypeParamBound>,
) -> BTreeSet<String> {
    let print = |bound| printer.print(bound, Printer::visit_type_param_bound_mut);
    bounds.into_iter().map(print).collect()
}
