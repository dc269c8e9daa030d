//! The protections of rules that are not served; see [`Rules::detached`]. They affect only their own namespace, because no
//! listener or class has admitted them.

use super::entry::{Asked, Entry};
use super::host::Host;
use super::path::normalize;
use super::restriction::Folded;
use euston_gateway::model::{Rules, Target, covers};
use euston_gateway::pattern::Pattern;
use std::sync::Arc;

/// Those of one object, by host.
pub(super) struct Detached(Vec<(Box<str>, Host)>);

fn services(entry: &Entry) -> impl Iterator<Item = (&str, &str)> {
    entry
        .rule
        .action
        .backends
        .iter()
        .filter_map(|backend| match &backend.target {
            Target::Service(to) => Some((&*to.namespace, &*to.name)),
            _ => None,
        })
}

impl Detached {
    /// `None` if the object has none.
    pub(super) fn of(object: &Rules) -> Option<Self> {
        let hosts = object.detached.iter().map(|(name, rules)| {
            let mut host = Host::default();
            rules
                .iter()
                .for_each(|rule| host.add(&Arc::new(Entry::new(rule, &object.options))));
            (name.clone(), host)
        });
        (!object.detached.is_empty()).then(|| Self(hosts.collect()))
    }

    /// A rule that would have protected a request that the rule `chosen` takes. `precision` is the length of that rule's host.
    pub(super) fn covering(
        &self,
        host: &str,
        asked: &Asked<'_>,
        (chosen, precision): (&Entry, usize),
    ) -> Option<&Arc<Entry>> {
        self.0
            .iter()
            .filter(|(name, _)| covers(name, host))
            .find_map(|(name, rules)| {
                let own_precision = name.trim_start_matches('*').len();
                let applies = |entry: &Entry| {
                    let competes = match own_precision {
                        0 => services(entry).any(|one| services(chosen).any(|other| one == other)),
                        _ => own_precision >= precision,
                    };
                    competes && entry.accepts(asked)
                };
                let folded = Folded::of(asked.path);
                let is_certain = !folded.is_ambiguous && chosen.matches_literally(asked.path);
                let open = (is_certain && precision >= own_precision).then_some(chosen);
                let (normal, text) = (normalize(asked.path.as_bytes()), folded.text());
                let matches = |pattern: &Pattern| {
                    asked.evaluate(pattern, &normal) || asked.evaluate(pattern, text.as_bytes())
                };
                rules.restrictions((&folded, matches), open, applies).pop()
            })
    }
}
