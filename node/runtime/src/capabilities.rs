//! Enforces the capability policy of each namespace on the programs that this node runs. See docs/operations/pod-policies.md.
//!
//! A container gets a [`Confinement`] once its image is resolved to a digest. That fixes the capabilities that it is
//! denied, and only the others get backends. When the policy changes, a container that has too much is stopped.

use ahash::AHashMap;
use euston_interfaces::policy::{Capabilities, Policy};
use parking_lot::{Mutex, RwLock};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a start waits for its Namespace, whose watch may lag behind that of pods. It then fails and is retried.
const NAMESPACE_WAIT: Duration = Duration::from_secs(5);

/// A warm standby, as a policy change sees it.
pub(crate) trait Terminate: Send + Sync {
    /// Refuses new requests and aborts those in flight.
    fn terminate(&self);
}

/// The policies of all namespaces.
#[derive(Default)]
pub struct CapabilityPolicies {
    namespaces: RwLock<AHashMap<Box<str>, NamespaceState>>,
    changed: Notify,
}

struct NamespaceState {
    policy: Policy,
    /// Warm standbys, which have no pod worker to stop them.
    standbys: Vec<(Weak<dyn Terminate>, Access)>,
}

/// What a container's programs import, and which calls it is denied.
#[derive(Clone, Copy)]
struct Access {
    imported: Capabilities,
    denied: Capabilities,
}

impl Access {
    /// The capabilities because of which the container may not run under `policy`.
    fn excess(self, policy: Policy) -> Capabilities {
        match policy.rejects(self.imported) {
            true => self.imported & policy.forbidden(),
            false => (self.imported & policy.denied()) - self.denied,
        }
    }

    /// Whether a new container would behave like this one under `policy`.
    fn is_current(self, policy: Policy) -> bool {
        !policy.rejects(self.imported)
            && self.imported & policy.denied() == self.imported & self.denied
    }
}

impl CapabilityPolicies {
    /// Forgets a deleted namespace.
    pub fn remove(&self, namespace: &str) {
        self.namespaces.write().remove(namespace);
    }

    /// Sets a namespace's policy, and terminates its outdated warm standbys. Returns whether the policy has changed.
    pub fn set(&self, namespace: &str, policy: Policy) -> bool {
        let mut namespaces = self.namespaces.write();
        let state = namespaces
            .entry(namespace.into())
            .or_insert(NamespaceState {
                policy: Policy::UNRESTRICTED,
                standbys: Vec::new(),
            });
        let is_changed = std::mem::replace(&mut state.policy, policy) != policy;
        let outdated = state
            .standbys
            .extract_if(.., |(_, access)| !access.is_current(policy));
        let outdated: Vec<_> = outdated.filter_map(|(one, _)| one.upgrade()).collect();
        drop(namespaces);
        outdated.iter().for_each(|standby| standby.terminate());
        self.changed.notify_waiters();
        is_changed
    }

    /// The policy of a namespace, if the node knows it.
    pub fn get(&self, namespace: &str) -> Option<Policy> {
        Some(self.namespaces.read().get(namespace)?.policy)
    }

    /// The policy of a namespace.
    ///
    /// # Errors
    /// If the node does not learn it in time.
    pub async fn wait_for(&self, namespace: &str) -> Result<Policy, String> {
        if let Some(policy) = self.get(namespace) {
            return Ok(policy);
        }
        let known = async {
            loop {
                let changed = self.changed.notified();
                match self.get(namespace) {
                    Some(policy) => return policy,
                    None => changed.await,
                }
            }
        };
        let known = Box::pin(tokio::time::timeout(NAMESPACE_WAIT, known)).await;
        known.map_err(|_| {
            format!("this node has not received the capability policy of namespace {namespace:?}")
        })
    }
}

/// The capabilities of one container, including the programs that `exec` runs in it.
pub struct Confinement {
    policies: Arc<CapabilityPolicies>,
    namespace: Box<str>,
    access: Mutex<Access>,
}

impl Confinement {
    /// For a container that starts under `policy`. It has no program yet.
    pub fn new(policies: &Arc<CapabilityPolicies>, namespace: &str, policy: Policy) -> Self {
        Self {
            policies: policies.clone(),
            namespace: namespace.into(),
            access: Mutex::new(Access {
                imported: Capabilities::NONE,
                denied: policy.denied(),
            }),
        }
    }

    /// The capabilities that get backends. They do not change during the container's life.
    pub(crate) fn allowed(&self) -> Capabilities {
        Capabilities::ALL - self.access.lock().denied
    }

    /// Adds a program with these capabilities to the container.
    ///
    /// # Errors
    /// If the current policy forbids that. The message completes the sentence "the program ...".
    pub fn admit(&self, imported: Capabilities) -> Result<(), String> {
        // Held across the check, so that the check after a policy change sees every admitted program.
        let mut access = self.access.lock();
        let next = Access {
            imported: access.imported | imported,
            ..*access
        };
        let namespace = &*self.namespace;
        let policy = self.policies.get(namespace);
        let policy = policy.ok_or_else(|| format!("is in the deleted namespace {namespace:?}"))?;
        if let Some(violation) = policy.violation(namespace, next.excess(policy)) {
            return Err(violation);
        }
        *access = next;
        Ok(())
    }

    /// Why the container may no longer run, if so. Completes the sentence "the container ...".
    pub fn violation(&self) -> Option<String> {
        let access = *self.access.lock();
        let policy = self.policies.get(&self.namespace)?;
        policy.violation(&self.namespace, access.excess(policy))
    }

    /// Terminates a warm standby of the container as soon as a new pod would have other capabilities.
    pub(crate) fn watch_standby(&self, standby: Arc<dyn Terminate>) {
        let access = *self.access.lock();
        let mut namespaces = self.policies.namespaces.write();
        let state = namespaces.get_mut(&self.namespace);
        let Some(state) = state.filter(|state| access.is_current(state.policy)) else {
            return standby.terminate();
        };
        if state.standbys.len() == state.standbys.capacity() {
            state.standbys.retain(|(one, _)| one.strong_count() > 0);
        }
        state.standbys.push((Arc::downgrade(&standby), access));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use euston_interfaces::policy::Mode::{DenyCalls, Enforce, Warn};

    const FILES: Capabilities = Capabilities::FILES;
    const NONE: Capabilities = Capabilities::NONE;
    const SOCKETS: Capabilities = Capabilities::SOCKETS;

    fn start(policy: Policy) -> (Arc<CapabilityPolicies>, Confinement) {
        let policies = Arc::<CapabilityPolicies>::default();
        policies.set("shop", policy);
        let confinement = Confinement::new(&policies, "shop", policy);
        (policies, confinement)
    }

    #[test]
    fn a_change_stops_only_containers_that_have_too_much() {
        let (open, denying) = (Policy::UNRESTRICTED, Policy::new(NONE, DenyCalls));
        for (before, after, is_stopped, standby_stays) in [
            (open, Policy::new(FILES, Enforce), false, true),
            (open, Policy::new(NONE, Warn), false, true),
            (open, Policy::new(SOCKETS, Enforce), true, false),
            (open, denying, true, false),
            (denying, Policy::new(SOCKETS, DenyCalls), false, true),
            (denying, Policy::new(NONE, Enforce), true, false),
            (denying, open, false, false),
        ] {
            let (policies, confinement) = start(before);
            confinement.admit(FILES).unwrap();
            assert!(policies.set("shop", after));
            assert_eq!(confinement.violation().is_some(), is_stopped, "{after:?}");
            let access = *confinement.access.lock();
            assert_eq!(access.is_current(after), standby_stays, "{after:?}");
        }
    }

    #[test]
    fn a_later_program_is_checked_against_the_current_policy_and_counts_afterwards() {
        let (policies, confinement) = start(Policy::UNRESTRICTED);
        policies.set("shop", Policy::new(FILES, DenyCalls));
        let refused = confinement.admit(SOCKETS).unwrap_err();
        assert!(refused.starts_with("needs sockets, which"), "{refused}");
        assert_eq!(confinement.violation(), None);
        confinement.admit(FILES).unwrap();
        policies.set("shop", Policy::new(NONE, DenyCalls));
        assert!(confinement.violation().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_policy_fails_the_start_unless_it_arrives() {
        let policies = CapabilityPolicies::default();
        assert!(policies.wait_for("shop").await.is_err());
        let arrive = async { policies.set("shop", Policy::UNRESTRICTED) };
        let (policy, _) = tokio::join!(biased; policies.wait_for("shop"), arrive);
        assert_eq!(policy, Ok(Policy::UNRESTRICTED));
    }
}
