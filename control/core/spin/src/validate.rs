//! Consistency checks for an application, and for a selection of its components.

use std::collections::BTreeSet;

use crate::app::{App, Component};
use crate::error::{Context, Result, fail};
use crate::hosts::{Rule, chained_component};
use crate::router::Router;
use crate::triggers::HTTP;
use crate::variables::{check_template, check_variable_name};

const COMPONENTS_MAX: usize = 1024;
const TRIGGERS_MAX: usize = 4096;
const MIDDLEWARE_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 200;

impl App {
    /// Checks the application and drops the components that no trigger invokes: those exist only to be built as
    /// dependencies.
    pub(crate) fn validated(mut self) -> Result<Self> {
        let triggers = self.triggers().len();
        if triggers == 0 {
            fail!("the application has no triggers");
        }
        if triggers > TRIGGERS_MAX || self.components.len() > COMPONENTS_MAX {
            fail!("the application exceeds {TRIGGERS_MAX} triggers or {COMPONENTS_MAX} components");
        }
        if !self.command.is_empty() && self.command.len() < triggers {
            fail!(
                "a command trigger ends its container, so it cannot be combined with other types; move it to another application"
            );
        }
        (self.variables.keys()).try_for_each(|name| check_variable_name(name))?;
        let mut ids = BTreeSet::new();
        for component in &self.components {
            let id = &component.id;
            if !ids.insert(id) {
                fail!("component {id:?} is defined twice");
            }
            check_component(&self, component).at(format_args!("component {id:?}"))?;
        }
        let triggered = self.triggered();
        if let Some(id) = triggered.iter().find(|id| !ids.contains(id)) {
            fail!("a trigger refers to component {id:?}, which is not defined");
        }
        for trigger in self.triggers() {
            for template in trigger.templates() {
                check_template(&self, template).at(format_args!("trigger {:?}", trigger.id()))?;
            }
        }
        Router::new(&self)?;
        self.components.retain(|c| triggered.contains(&c.id));
        Ok(self)
    }

    /// The application with only the listed components (comma-separated IDs) and their triggers. An empty list keeps
    /// everything.
    ///
    /// # Errors
    /// If an ID is unknown, or a retained component is allowed to call `ID.spin.internal` of a dropped one.
    pub fn retain(&self, list: &str) -> Result<Self> {
        let ids = list.split(',').map(str::trim);
        let ids: BTreeSet<&str> = ids.filter(|id| !id.is_empty()).collect();
        let mut app = self.clone();
        if ids.is_empty() {
            return Ok(app);
        }
        for id in &ids {
            let Some(component) = self.component(id) else {
                let known = Vec::from_iter(self.triggered()).join(", ");
                fail!("cannot select component {id:?}: the application has {known}");
            };
            let rules = component.allowed_outbound_hosts.iter();
            for rule in rules.filter_map(|rule| Rule::parse(rule).ok()) {
                if let Some(callee) = rule.domain().and_then(chained_component)
                    && !ids.iter().any(|id| id.eq_ignore_ascii_case(callee))
                {
                    fail!("component {id:?} calls {callee}.spin.internal, which is not selected");
                }
            }
        }
        app.components.retain(|c| ids.contains(c.id.as_str()));
        app.retain_triggers(&|t| t.component().is_some_and(|id| ids.contains(id)));
        Ok(app)
    }
}

/// Checks a component ID or a store label. Both become parts of file names.
pub(crate) fn check_name(name: &str) -> Result<()> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(allowed) {
        fail!("invalid name {name:?}: use 1 to {NAME_BYTES_MAX} letters, digits, '-' and '_'");
    }
    Ok(())
}

fn check_component(app: &App, component: &Component) -> Result<()> {
    check_name(&component.id)?;
    if component.middleware.len() > MIDDLEWARE_MAX {
        fail!("it has more than {MIDDLEWARE_MAX} middleware components");
    }
    if !component.middleware.is_empty()
        && (app.triggers().iter()).any(|t| t.kind() != HTTP && t.component() == Some(&component.id))
    {
        fail!("it has middleware, so it can have only HTTP triggers");
    }
    for label in (component.key_value_stores.iter()).chain(&component.databases) {
        check_name(label).at("store label")?;
    }
    for (name, template) in &component.config {
        check_variable_name(name)?;
        check_template(app, template).at(format_args!("variable {name:?}"))?;
    }
    for rule in &component.allowed_outbound_hosts {
        let checked = if rule.contains("{{") {
            check_template(app, rule)
        } else {
            Rule::parse(rule).map(drop)
        };
        checked.at(format_args!("allowed_outbound_hosts entry {rule:?}"))?;
    }
    let mut paths = BTreeSet::new();
    for file in &component.files {
        if !paths.insert(file.path.as_str()) {
            fail!("file {:?} is listed twice", file.path);
        }
    }
    for path in &paths {
        let mut parents = path.match_indices('/').map(|(end, _)| &path[..end]);
        if let Some(parent) = parents.find(|parent| paths.contains(parent)) {
            fail!("{parent:?} is both a file and a directory");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::testing::{app, assert_fails};

    #[test]
    fn retaining_components_drops_the_other_triggers() {
        let kept = app().retain(" worker, ").unwrap();
        assert_eq!(kept.components, [app().components[2].clone()]);
        assert_eq!((kept.http.len(), kept.redis.len()), (0, 1));
        let kept = app().retain("web,stock").unwrap();
        assert_eq!((kept.http.len(), kept.redis.len()), (2, 0));
        assert_eq!(app().retain("").unwrap(), app());
    }

    #[test]
    fn a_selection_must_exist_and_include_its_callees() {
        assert_fails(app().retain("wbe"), "has stock, web, worker");
        assert_fails(app().retain("web"), "calls stock.spin.internal");
    }
}
