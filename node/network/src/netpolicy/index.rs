//! Decides whether policies allow a flow.

use super::Protocol;
use super::identity::{Peer, PodIdentity};
use super::model::Policy;
use ahash::{AHashMap, RandomState};
use euston_api::labels::NAMESPACE_NAME;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Cached decisions for pairs of peers, about 200 bytes each. A full cache is cleared, so a client
/// with ever-changing addresses costs time, not memory.
const REMEMBERED_MAX: usize = 16_384;

/// A connection or request to check against policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    /// The source.
    pub from: Peer,
    /// The destination: the pod itself, not its Service.
    pub to: Peer,
    /// The destination port.
    pub port: u16,
    /// The transport protocol.
    pub protocol: Protocol,
}

/// Which side forbids a flow, and by which policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    side: &'static str,
    pod: Arc<PodIdentity>,
    by: Arc<str>,
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (side, by) = (self.side, &self.by);
        let (namespace, name) = (&self.pod.namespace, &self.pod.name);
        write!(
            f,
            "the {side} of pod {namespace}/{name} is limited by the NetworkPolicies {by}, and none of them allows it"
        )
    }
}

type Map<K, V> = imbl::GenericHashMap<K, V, RandomState, imbl::shared_ptr::DefaultSharedPtr>;
type Policies = Map<Arc<str>, Arc<Policy>>;

/// All policies of the cluster, and the labels of namespaces, as they were at one moment.
#[derive(Default)]
pub struct PolicyIndex {
    /// By namespace, then name.
    policies: Map<Arc<str>, Policies>,
    namespaces: Map<Arc<str>, Arc<BTreeMap<String, String>>>,
    /// A cache of earlier results.
    remembered: RwLock<AHashMap<(Peer, Peer), Arc<Reach>>>,
}

/// The ports that one peer may reach on another.
#[derive(Debug)]
struct Reach {
    out: Side,
    inward: Side,
}

/// What the policies of one pod allow.
#[derive(Debug)]
enum Side {
    /// No policy applies.
    Free,
    Limited {
        /// The allowed ranges. They are merged, so there are few however many policies apply.
        ports: Vec<(Protocol, u16, u16)>,
        by: Arc<str>,
    },
}

impl Side {
    fn allows(&self, protocol: Protocol, port: u16) -> Result<(), &Arc<str>> {
        match self {
            Self::Free => Ok(()),
            Self::Limited { ports, by } => {
                let mut ports = ports.iter();
                let allowed = ports
                    .any(|(one, first, last)| *one == protocol && (*first..=*last).contains(&port));
                if allowed { Ok(()) } else { Err(by) }
            }
        }
    }
}

impl PolicyIndex {
    /// Checks a flow. The first flow between two peers evaluates the policies of their namespaces;
    /// later ones take one table lookup.
    ///
    /// # Errors
    /// The side that forbids it.
    pub fn decide(&self, flow: &Flow) -> Result<(), Denial> {
        if !self.concerns_any(flow) {
            return Ok(());
        }
        let Flow { from, to, .. } = flow;
        // A pod can always reach itself.
        if from.ip().is_some() && from.ip() == to.ip() {
            return Ok(());
        }
        let reach = self.reach(from, to);
        let sides = [("egress", &reach.out, from), ("ingress", &reach.inward, to)];
        for (side, allowed, peer) in sides {
            if let (Err(by), Peer::Pod(pod)) = (allowed.allows(flow.protocol, flow.port), peer) {
                return Err(Denial {
                    side,
                    pod: pod.clone(),
                    by: by.clone(),
                });
            }
        }
        Ok(())
    }

    /// Whether a policy limits what this pod may call.
    pub fn limits_egress(&self, from: &Peer) -> bool {
        let Peer::Pod(pod) = from else { return false };
        self.of(pod).any(|policy| policy.limits_egress())
    }

    /// Up to `limit` values with which a namespace's policies compare a label of pods. They treat all other values alike.
    pub(super) fn values_of(&self, namespace: &str, label: &str, limit: usize) -> BTreeSet<String> {
        let policies = self.policies.get(namespace).into_iter().flatten();
        let values = BTreeSet::from_iter(policies.flat_map(|(_, policy)| policy.values_of(label)));
        values.into_iter().take(limit).map(str::to_owned).collect()
    }

    /// Whether the namespace of either peer has any policy, regardless of labels.
    pub(super) fn concerns_any(&self, flow: &Flow) -> bool {
        !self.policies.is_empty() && (self.concerns(&flow.from) || self.concerns(&flow.to))
    }

    /// Whether the peer's namespace has any policy.
    fn concerns(&self, peer: &Peer) -> bool {
        matches!(peer, Peer::Pod(pod) if self.policies.contains_key(&pod.namespace))
    }

    /// The policies that apply to a pod.
    fn of<'a>(&'a self, pod: &'a PodIdentity) -> impl Iterator<Item = &'a Policy> {
        let there = self.policies.get(&pod.namespace).into_iter().flatten();
        there
            .map(|(_, policy)| &**policy)
            .filter(|policy| policy.selects(pod))
    }

    fn reach(&self, from: &Peer, to: &Peer) -> Arc<Reach> {
        let pair = (from.clone(), to.clone());
        if let Some(known) = self.remembered.read().get(&pair) {
            return known.clone();
        }
        let out = match from {
            Peer::Pod(pod) => side(
                self.of(pod).filter(|policy| policy.limits_egress()),
                |policy, add| policy.lets_out(self, to, add),
            ),
            _ => Side::Free,
        };
        let inward = match to {
            Peer::Pod(pod) => side(
                self.of(pod).filter(|policy| policy.limits_ingress()),
                |policy, add| policy.lets_in(self, from, to, add),
            ),
            _ => Side::Free,
        };
        let reach = Arc::new(Reach { out, inward });
        let mut remembered = self.remembered.write();
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(pair, reach.clone());
        reach
    }

    /// The labels of a namespace. An unknown one gets only the name label, which every namespace
    /// has.
    pub(super) fn labels_of(&self, namespace: &str) -> Arc<BTreeMap<String, String>> {
        let known = self.namespaces.get(namespace).cloned();
        known.unwrap_or_else(|| {
            let name = (NAMESPACE_NAME.to_owned(), namespace.to_owned());
            Arc::new([name].into())
        })
    }

    /// A copy with this policy added or replaced; `None` if nothing changes.
    pub(super) fn with_policy(&self, policy: Policy) -> Option<Self> {
        let mut policies = self.policies.clone();
        let there = policies.entry(policy.namespace.clone()).or_default();
        if there.get(&policy.name).is_some_and(|old| **old == policy) {
            return None;
        }
        there.insert(policy.name.clone(), Arc::new(policy));
        Some(self.changed(policies, self.namespaces.clone()))
    }

    /// A copy without this policy.
    pub(super) fn without_policy(&self, namespace: &str, name: &str) -> Option<Self> {
        let mut policies = self.policies.clone();
        let there = policies.get_mut(namespace)?;
        there.remove(name)?;
        if there.is_empty() {
            policies.remove(namespace);
        }
        Some(self.changed(policies, self.namespaces.clone()))
    }

    /// A copy with new labels for a namespace; `None` if nothing changes.
    pub(super) fn with_namespace(
        &self,
        name: &str,
        labels: Option<BTreeMap<String, String>>,
    ) -> Option<Self> {
        let mut namespaces = self.namespaces.clone();
        match labels {
            Some(labels) if namespaces.get(name).is_some_and(|old| **old == labels) => return None,
            Some(labels) => namespaces.insert(name.into(), Arc::new(labels)),
            None => namespaces.remove(name),
        };
        Some(self.changed(self.policies.clone(), namespaces))
    }

    fn changed(
        &self,
        policies: Map<Arc<str>, Policies>,
        namespaces: Map<Arc<str>, Arc<BTreeMap<String, String>>>,
    ) -> Self {
        Self {
            policies,
            namespaces,
            remembered: RwLock::default(),
        }
    }
}

/// The union of what a pod's policies allow.
fn side<'a>(
    policies: impl Iterator<Item = &'a Policy>,
    lets: impl Fn(&Policy, &mut dyn FnMut(Protocol, u16, u16)),
) -> Side {
    let mut names: Vec<&str> = Vec::new();
    let mut ports = Vec::new();
    for policy in policies {
        names.push(&policy.name);
        lets(policy, &mut |protocol, first, last| {
            ports.push((protocol, first, last));
        });
    }
    if names.is_empty() {
        return Side::Free;
    }
    names.sort_unstable();
    Side::Limited {
        ports: merged(ports),
        by: names.join(", ").into(),
    }
}

/// Merges port ranges into as few as possible.
fn merged(mut ports: Vec<(Protocol, u16, u16)>) -> Vec<(Protocol, u16, u16)> {
    ports.sort_unstable_by_key(|(protocol, first, _)| (*protocol as u8, *first));
    let mut merged: Vec<(Protocol, u16, u16)> = Vec::new();
    for (protocol, first, last) in ports {
        match merged.last_mut() {
            Some((before, _, end)) if *before == protocol && first <= end.saturating_add(1) => {
                *end = last.max(*end);
            }
            _ => merged.push((protocol, first, last)),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_are_one() {
        use Protocol::{Tcp, Udp};
        let check = |ports: &[(Protocol, u16, u16)], expect: &[(Protocol, u16, u16)]| {
            assert_eq!(merged(ports.to_vec()), expect);
        };
        check(&[], &[]);
        check(&[(Tcp, 5, 9), (Tcp, 1, 4)], &[(Tcp, 1, 9)]);
        check(&[(Tcp, 1, 9), (Tcp, 2, 3)], &[(Tcp, 1, 9)]);
        check(
            &[(Udp, 1, 9), (Tcp, 1, 3), (Tcp, 5, 5)],
            &[(Tcp, 1, 3), (Tcp, 5, 5), (Udp, 1, 9)],
        );
        check(&[(Tcp, 0, u16::MAX), (Tcp, 80, 80)], &[(Tcp, 0, u16::MAX)]);
    }
}
