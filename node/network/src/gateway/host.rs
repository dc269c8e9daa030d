//! The rules of one host, from all Ingresses that name it.

use super::ingress::{Backend, IngressDef, Route, Rule};
use super::restriction::Folded;
use ahash::AHashMap;
use std::sync::Arc;

/// The most comparisons of segments for an ambiguous path. One that needs more counts as restricted.
const COMPARISONS_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(super) struct Host {
    exact: AHashMap<Box<[u8]>, Arc<Rule>>,
    prefix: AHashMap<Box<[u8]>, Arc<Rule>>,
    /// The length of the longest prefix. Lookups skip the longer prefixes of a path.
    longest: usize,
    restricted: Vec<Arc<Rule>>,
    pub(super) default: Option<Route>,
}

impl Host {
    /// Merges the rules for a host from Ingresses, which come oldest first. `None` without any.
    pub(super) fn of<'a>(
        name: &str,
        ingresses: impl Iterator<Item = &'a Arc<IngressDef>>,
    ) -> Option<Self> {
        let (mut host, mut ingresses) = (Self::default(), ingresses.peekable());
        let owner = ingresses.peek()?.precedence.namespace.clone();
        for ingress in ingresses {
            for rule in ingress.rules.get(name).into_iter().flatten() {
                let paths = if rule.is_exact {
                    &mut host.exact
                } else {
                    &mut host.prefix
                };
                paths
                    .entry(rule.path.clone())
                    .or_insert_with(|| rule.clone());
                host.restricted
                    .extend(rule.restriction.is_some().then(|| rule.clone()));
            }
            let takes_rest = match name {
                "" => ingress.rules.len() == 1,
                _ => ingress.precedence.namespace == owner,
            };
            if takes_rest && host.default.is_none() {
                host.default.clone_from(&ingress.default);
            }
        }
        host.longest = host.prefix.keys().map(|path| path.len()).max().unwrap_or(0);
        Some(host)
    }

    pub(super) fn find(&self, path: &[u8]) -> Option<&Rule> {
        if let Some(rule) = self.exact.get(path) {
            return Some(rule);
        }
        let mut rest = path.strip_suffix(b"/").unwrap_or(path);
        if rest.len() > self.longest {
            // Start at the last slash within the longest prefix; without one, nothing matches.
            let end = rest[..=self.longest].iter().rposition(|b| *b == b'/')?;
            rest = &rest[..end];
        }
        loop {
            if let Some(rule) = self.prefix.get(rest) {
                return Some(rule);
            }
            rest = &rest[..rest.iter().rposition(|b| *b == b'/')?];
        }
    }

    fn restricted_default(&self) -> Option<&Route> {
        self.default
            .as_ref()
            .filter(|route| matches!(route.backend, Backend::Restricted(_)))
    }

    pub(super) fn has_restrictions(&self) -> bool {
        !self.restricted.is_empty() || self.restricted_default().is_some()
    }

    /// The route of a restriction that `applies`, and that covers some reading of the path. `open` is the rule of this host
    /// that every reading matches: it overrides less specific restrictions, and equal ones of other namespaces.
    pub(super) fn restriction(
        &self,
        path: &Folded,
        open: Option<&Rule>,
        applies: impl Fn(&Route) -> bool,
    ) -> Option<&Route> {
        let is_too_long = path.is_ambiguous && path.len() * self.restricted.len() > COMPARISONS_MAX;
        let found = self.restricted.iter().find_map(|rule| {
            let restriction = rule
                .restriction
                .as_ref()
                .filter(|one| is_too_long || one.covers(path))?;
            let is_overridden = open.is_some_and(|open| {
                let is_foreign = open.route.namespace != rule.route.namespace;
                open.rank > restriction.rank() || (is_foreign && open.rank == restriction.rank())
            });
            Some(&rule.route).filter(|route| !is_overridden && applies(route))
        });
        found.or(self
            .restricted_default()
            .filter(|route| path.is_ambiguous && applies(route)))
    }
}
