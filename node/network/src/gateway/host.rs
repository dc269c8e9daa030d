//! The rules of one host on one socket, from all objects that name it.

use super::entry::{Asked, Entries, Entry};
use super::restriction::Folded;
use ahash::AHashMap;
use euston_gateway::model::{Kind, PathMatch, Socket};
use euston_gateway::pattern::Pattern;
use std::cmp::Reverse;
use std::sync::Arc;

/// The most comparisons of segments for an ambiguous path. One that needs more counts as restricted.
const COMPARISONS_MAX: usize = 65_536;

/// The entries of each path, in order of precedence.
type Paths = AHashMap<Box<[u8]>, Vec<Arc<Entry>>>;

#[derive(Debug, Default)]
pub(super) struct Host {
    exact: Paths,
    prefix: Paths,
    /// In order of precedence.
    patterns: Vec<Arc<Entry>>,
    /// The length of the longest prefix. Lookups skip the longer prefixes of a path.
    longest: usize,
    /// The rules with restrictions or limits.
    restricted: Vec<Arc<Entry>>,
    /// The oldest first.
    canaries: Paths,
    pub(super) default: Option<Arc<Entry>>,
    /// Whether some Ingress has TLS for it.
    pub(super) has_tls: bool,
    /// Whether some object is not an Ingress.
    pub(super) has_routes: bool,
}

fn pattern(entry: &Entry) -> Option<&Pattern> {
    match &entry.rule.path {
        PathMatch::Pattern(pattern) => Some(pattern),
        _ => None,
    }
}

impl Host {
    /// Merges the rules for a host from objects, which come oldest first. `None` without any.
    pub(super) fn of<'a>(
        (socket, name): (Socket, &str),
        objects: impl Iterator<Item = &'a Arc<Entries>>,
    ) -> Option<Self> {
        let (mut host, mut objects) = (Self::default(), objects.peekable());
        let owner = objects
            .peek()?
            .rules
            .set
            .origin
            .precedence
            .namespace
            .clone();
        for object in objects {
            let (origin, hosts) = (&object.rules.set.origin, object.sockets.get(&socket)?);
            hosts
                .get(name)
                .into_iter()
                .flatten()
                .for_each(|entry| host.add(entry));
            let takes_rest = match name {
                "" => hosts.len() == 1,
                _ => origin.precedence.namespace == owner,
            };
            if takes_rest && host.default.is_none() {
                host.default.clone_from(&object.default);
            }
            host.has_tls |= object.rules.set.tls_hosts.contains(name);
            host.has_routes |= origin.kind != Kind::Ingress;
        }
        for entries in host.exact.values_mut().chain(host.prefix.values_mut()) {
            entries.sort_by_key(|entry| Reverse(entry.specificity()));
        }
        let order =
            |entry: &Arc<Entry>| Reverse((pattern(entry).map(Pattern::rank), entry.specificity()));
        host.patterns.sort_by_key(order);
        host.longest = host.prefix.keys().map(|path| path.len()).max().unwrap_or(0);
        Some(host)
    }

    pub(super) fn add(&mut self, entry: &Arc<Entry>) {
        let is_canary = entry.origin().policy.canary.is_some();
        if entry.options.protects(&entry.origin().policy) && !is_canary {
            self.restricted.push(entry.clone());
        }
        let paths = match entry.rule.path {
            _ if is_canary => &mut self.canaries,
            PathMatch::Exact(_) => &mut self.exact,
            PathMatch::Prefix(_) => &mut self.prefix,
            PathMatch::Pattern(_) => return self.patterns.push(entry.clone()),
        };
        paths
            .entry(entry.path.clone())
            .or_default()
            .push(entry.clone());
    }

    /// The rule of a request among those that are `eligible`. `path` is in normal form.
    pub(super) fn find(
        &self,
        path: &[u8],
        asked: &Asked<'_>,
        eligible: impl Fn(&Entry) -> bool,
    ) -> Option<&Arc<Entry>> {
        let accepts = |entry: &&Arc<Entry>| eligible(entry) && entry.accepts(asked);
        if let Some(entry) = self
            .exact
            .get(path)
            .and_then(|all| all.iter().find(accepts))
        {
            return Some(entry);
        }
        let prefix = self.by_prefix(path, accepts);
        let longer = self.patterns.iter().map_while(|entry| {
            let pattern = pattern(entry)?;
            let is_longer = prefix.is_none_or(|prefix| pattern.rank() > prefix.path.len());
            is_longer.then_some((entry, pattern))
        });
        let mut matching =
            longer.filter(|(entry, pattern)| accepts(entry) && asked.evaluate(pattern, path));
        matching.next().map(|(entry, _)| entry).or(prefix)
    }

    fn by_prefix(
        &self,
        path: &[u8],
        accepts: impl Fn(&&Arc<Entry>) -> bool,
    ) -> Option<&Arc<Entry>> {
        let mut rest = path.strip_suffix(b"/").unwrap_or(path);
        if rest.len() > self.longest {
            // Start at the last slash within the longest prefix; without one, nothing matches.
            let end = rest[..=self.longest].iter().rposition(|b| *b == b'/')?;
            rest = &rest[..end];
        }
        loop {
            if let Some(entry) = self
                .prefix
                .get(rest)
                .and_then(|all| all.iter().find(&accepts))
            {
                return Some(entry);
            }
            rest = &rest[..rest.iter().rposition(|b| *b == b'/')?];
        }
    }

    /// The canary of a rule: the oldest of its namespace with the same path.
    pub(super) fn canary(&self, of: &Entry) -> Option<&Arc<Entry>> {
        if self.canaries.is_empty() || !of.is_ingress() {
            return None;
        }
        let mut all = self.canaries.get(&of.path)?.iter();
        all.find(|one| one.namespace() == of.namespace() && one.rank.1 == of.rank.1)
    }

    fn restricted_default(&self) -> Option<&Arc<Entry>> {
        self.default
            .as_ref()
            .filter(|entry| entry.restriction.is_some())
    }

    pub(super) fn has_restrictions(&self) -> bool {
        !self.restricted.is_empty() || self.restricted_default().is_some()
    }

    /// The restricted rules that `apply`, and that cover some reading of the path. `open` is the rule of this host that every
    /// reading matches: it overrides less specific restrictions, and equal ones of other namespaces. `matches` evaluates a
    /// pattern that does not amount to a prefix.
    pub(super) fn restrictions<'a>(
        &'a self,
        (path, matches): (&Folded, impl Fn(&Pattern) -> bool),
        open: Option<&Entry>,
        applies: impl Fn(&Entry) -> bool,
    ) -> Vec<&'a Arc<Entry>> {
        let is_too_long = path.is_ambiguous && path.len() * self.restricted.len() > COMPARISONS_MAX;
        let covering = self.restricted.iter().filter(|entry| {
            let Some(restriction) = &entry.restriction else {
                return pattern(entry).is_some_and(|pattern| {
                    let is_overridden = open.is_some_and(|open| {
                        open.rank.1
                            || open.path.len() > pattern.rank()
                            || Arc::ptr_eq(open.origin(), entry.origin())
                    });
                    !is_overridden && applies(entry) && matches(pattern)
                });
            };
            let rank = (restriction.rank(), entry.specificity());
            let is_overridden = open.is_some_and(|open| {
                let is_foreign = open.namespace() != entry.namespace();
                let own = (open.rank, open.specificity());
                own > rank || (is_foreign && own == rank)
            });
            !is_overridden && (is_too_long || restriction.covers(path))
        });
        let default = self.restricted_default().filter(|_| path.is_ambiguous);
        covering
            .chain(default)
            .filter(|entry| applies(entry))
            .collect()
    }
}
