//! Imports that link but cannot be used: unsupported interfaces, and those that a component dependency does not inherit.
//!
//! Their functions are defined from the types that the component imports. A function that can fail returns its own error
//! type; any other returns an empty value.

use crate::spec::LogLevel;
use crate::state::Guest;
use euston_interfaces::{DENIED_PREFIX, Provider};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use wasmtime::component::types::{ComponentFunc, ComponentItem};
use wasmtime::component::{Component, Linker, LinkerInstance, ResourceType, Type, Val};

/// The error cases that mean "denied", in order of preference.
const DENIALS: &[&str] = &[
    "access-denied",
    "HTTP-request-denied",
    "destination-not-allowed",
    "undefined",
    "other",
    "other-error",
    "error",
];
/// The error cases for a general failure.
const FAILURES: &[&str] = &["other", "runtime-error"];
/// Values in one result. The component chooses the type, and nested records grow exponentially.
const VALUES_MAX: usize = 256;

/// The resource type of these interfaces. No call creates one.
enum Uninhabited {}

/// Why an import cannot be used.
struct Reason {
    import: String,
    denied: bool,
}

pub(super) fn link(
    linker: &mut Cow<'_, Linker<Guest>>,
    component: &Component,
) -> wasmtime::Result<()> {
    let engine = component.engine();
    let mut resources = Vec::new();
    for (import, item) in component.component_type().imports(engine) {
        let ComponentItem::ComponentInstance(instance) = item.ty else {
            continue;
        };
        let reason = Reason::of(import).map(Arc::new);
        for (name, item) in instance.exports(engine) {
            match (item.ty, &reason) {
                // A resource belongs to the first interface that names it; later ones only refer to it.
                (ComponentItem::Resource(resource), _) if !resources.contains(&resource) => {
                    resources.push(resource);
                    if reason.is_some() {
                        let ty = ResourceType::host::<Uninhabited>();
                        linker
                            .to_mut()
                            .instance(import)?
                            .resource(name, ty, |_, _| Ok(()))?;
                    }
                }
                (ComponentItem::ComponentFunc(function), Some(reason)) => {
                    let mut instance = linker.to_mut().instance(import)?;
                    define(&mut instance, name, &function, Arc::clone(reason))?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

fn define(
    instance: &mut LinkerInstance<'_, Guest>,
    name: &str,
    function: &ComponentFunc,
    reason: Arc<Reason>,
) -> wasmtime::Result<()> {
    if function.async_() {
        instance.func_new_concurrent(name, move |store, function, _, results| {
            let done = store.with(|mut store| reason.respond(store.data_mut(), &function, results));
            Box::pin(std::future::ready(done))
        })
    } else {
        instance.func_new(name, move |store, function, _, results| {
            reason.respond(store.data(), &function, results)
        })
    }
}

impl Reason {
    fn of(import: &str) -> Option<Self> {
        let denied = import.strip_prefix(DENIED_PREFIX);
        let unsupported = || {
            euston_interfaces::find(import).is_some_and(|row| row.provider == Provider::Unsupported)
        };
        (denied.is_some() || unsupported()).then(|| Self {
            import: denied.unwrap_or(import).to_owned(),
            denied: denied.is_some(),
        })
    }

    fn message(&self) -> String {
        let import = &self.import;
        match self.denied {
            true => format!("this dependency does not inherit {import} from its component"),
            false => format!("Euston does not support {import}"),
        }
    }

    fn respond(
        &self,
        guest: &Guest,
        function: &ComponentFunc,
        results: &mut [Val],
    ) -> wasmtime::Result<()> {
        let services = &guest.services;
        if !self.denied && !services.reported_unsupported.swap(true, Ordering::Relaxed) {
            services.output.log(LogLevel::Warn, "", &self.message());
        }
        let mut budget = VALUES_MAX;
        for (result, ty) in results.iter_mut().zip(function.results()) {
            let value = self.value(&ty, "", &mut budget);
            *result = value.ok_or_else(|| wasmtime::format_err!("{}", self.message()))?;
        }
        Ok(())
    }

    /// The failed or empty value of a type, with `text` for its strings; `None` if it has none, as a handle.
    fn value(&self, ty: &Type, text: &str, budget: &mut usize) -> Option<Val> {
        *budget = budget.checked_sub(1)?;
        let mut payload = |ty: Option<Type>, text: &str| match ty {
            Some(ty) => self
                .value(&ty, text, budget)
                .map(|value| Some(Box::new(value))),
            None => Some(None),
        };
        Some(match ty {
            Type::Result(result) => Val::Result(Err(payload(result.err(), &self.message())?)),
            Type::Variant(variant) => {
                let case = variant.cases().min_by_key(|case| self.rank(case.name))?;
                Val::Variant(case.name.to_owned(), payload(case.ty, text)?)
            }
            Type::Enum(cases) => {
                Val::Enum(cases.names().min_by_key(|name| self.rank(name))?.to_owned())
            }
            Type::Record(record) => {
                let fields = record.fields().map(|field| {
                    Some((field.name.to_owned(), self.value(&field.ty, text, budget)?))
                });
                Val::Record(fields.collect::<Option<_>>()?)
            }
            Type::String => Val::String(text.to_owned()),
            Type::List(_) => Val::List(Vec::new()),
            Type::Option(_) => Val::Option(None),
            Type::Flags(_) => Val::Flags(Vec::new()),
            Type::Bool => Val::Bool(false),
            _ => return None,
        })
    }

    fn rank(&self, case: &str) -> usize {
        let preferred = if self.denied { DENIALS } else { FAILURES };
        preferred
            .iter()
            .position(|name| *name == case)
            .unwrap_or(usize::MAX)
    }
}
