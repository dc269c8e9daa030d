//! Accepts clients' connections, and shares them between applications.
//!
//! A connection counts for the Service of its port, or at the gateway for that of its last request. When there is no room,
//! connections that only wait for their client are closed: those that have named no Service, and the idle ones of
//! applications that have used their share.

use crate::host::Host;
use ahash::AHashMap;
use euston_platform::descriptors::{self, Class};
use euston_shares::{Permit, Pool, Tenant};
use futures::future::{AbortHandle, AbortRegistration};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep};

/// The pause after an error such as "too many open files", or without room. Connections wait in the kernel's backlog meanwhile.
const PAUSE: Duration = Duration::from_millis(20);
/// How long a connection is safe from eviction after it was accepted, and after a response.
const GRACE: Duration = Duration::from_millis(500);
/// The least time between two searches for idle connections, which visit all.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How long the connections that a search has found may be closed without a new one.
const SWEEP_AGE_MAX: Duration = Duration::from_secs(1);
/// The most connections that are closed at once. Other requests wait behind that work.
const EVICTIONS_MAX: usize = 128;
/// At the gateway, a client leaves one connection of a Service's share for each this many that it has.
const CLIENT_MULTIPLE: usize = 7;

/// A Service, and at the gateway its client.
type Holder = (Tenant, Option<IpAddr>);

/// The concurrent connections of a group of listeners.
pub(crate) struct ConnectionLimit {
    max: usize,
    unassigned_max: usize,
    /// The group's connections, and the node's descriptors.
    pools: [Pool; 2],
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    /// Connections that have named no Service, oldest first, and when they were accepted.
    unassigned: BTreeMap<u64, (Arc<Shared>, Instant)>,
    assigned: AHashMap<Holder, AHashMap<u64, Assigned>>,
    swept: Option<Instant>,
    /// What the last search found: since when each was idle, and its ID. The longest idle is last.
    evictable: Vec<(Instant, u64, Holder)>,
}

struct Assigned {
    connection: Arc<Shared>,
    _permits: [Permit; 2],
}

struct Shared {
    evict: AbortHandle,
    /// Locked after the [`State`].
    activity: Mutex<Activity>,
}

struct Activity {
    holder: Option<Holder>,
    requests: usize,
    idle_since: Instant,
}

/// Counts one connection until it is dropped.
pub(crate) struct Slot {
    limit: Arc<ConnectionLimit>,
    id: u64,
    shared: Arc<Shared>,
}

/// Marks a connection as in use, until it is dropped.
pub(crate) struct Busy(Arc<Slot>);

/// The next connection of a listener.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        if let Ok((stream, peer)) = listener.accept().await
            && descriptors::admit(&stream, Class::Application).is_ok()
        {
            return (stream, peer);
        }
        sleep(PAUSE).await;
    }
}

impl ConnectionLimit {
    pub(crate) fn new(max: usize, host: &Host) -> Arc<Self> {
        Arc::new(Self {
            max,
            unassigned_max: descriptors::limit() / 8,
            pools: [Pool::new(max), host.descriptors.clone()],
            state: Mutex::default(),
        })
    }

    /// Waits until there is room for a connection, whose Service may be known. Eviction aborts the registration.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        service: Option<Tenant>,
    ) -> (Arc<Slot>, AbortRegistration) {
        let holder = service.map(|service| (service, None));
        let (evict, evicted) = AbortHandle::new_pair();
        let activity = Mutex::new(Activity {
            holder: holder.clone(),
            requests: 0,
            idle_since: Instant::now(),
        });
        let shared = Arc::new(Shared { evict, activity });
        loop {
            if let Some(id) = self.try_admit(holder.as_ref(), &shared) {
                return (
                    Arc::new(Slot {
                        limit: self.clone(),
                        id,
                        shared,
                    }),
                    evicted,
                );
            }
            sleep(PAUSE).await;
        }
    }

    fn try_admit(&self, holder: Option<&Holder>, connection: &Arc<Shared>) -> Option<u64> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        state.last_id += 1;
        let id = state.last_id;
        connection.activity.lock().idle_since = now;
        if let Some(holder) = holder {
            return self.assign(state, holder, id, connection).then_some(id);
        }
        let room = |state: &State| (state.unassigned.len() < self.pools[0].free()).then_some(());
        if state.unassigned.len() >= self.unassigned_max || self.evict_until(state, room).is_none()
        {
            let oldest = state
                .unassigned
                .first_entry()
                .filter(|oldest| now - oldest.get().1 >= GRACE)?;
            oldest.remove().0.evict.abort();
        }
        state.unassigned.insert(id, (connection.clone(), now));
        Some(id)
    }

    fn assign(
        &self,
        state: &mut State,
        holder: &Holder,
        id: u64,
        connection: &Arc<Shared>,
    ) -> bool {
        let acquire = |state: &State| {
            self.acquire(
                holder,
                state.assigned.get(holder).map_or(0, |all| all.len()),
            )
        };
        let Some(permits) = self.evict_until(state, acquire) else {
            return false;
        };
        let assigned = Assigned {
            connection: connection.clone(),
            _permits: permits,
        };
        state
            .assigned
            .entry(holder.clone())
            .or_default()
            .insert(id, assigned);
        true
    }

    /// The permits for one more connection of a holder that has `held`.
    fn acquire(&self, (service, client): &Holder, held: usize) -> Option<[Permit; 2]> {
        let spare = client.map_or(0, |_| held / CLIENT_MULTIPLE);
        let [own, node] = self.pools.each_ref().map(|pool| {
            let mut permit = pool.try_acquire(service, 1 + spare)?;
            permit.shrink(spare);
            Some(permit)
        });
        Some([own?, node?])
    }

    /// Closes idle connections until `attempt` succeeds.
    fn evict_until<T>(
        &self,
        state: &mut State,
        attempt: impl Fn(&State) -> Option<T>,
    ) -> Option<T> {
        for _ in 0..EVICTIONS_MAX {
            if let Some(room) = attempt(state) {
                return Some(room);
            }
            if state.evictable.is_empty()
                || state.swept.is_some_and(|at| at.elapsed() > SWEEP_AGE_MAX)
            {
                self.sweep(state);
            }
            state.take_idle()?.evict.abort();
        }
        attempt(state)
    }

    /// Finds the connections that have been idle longest, among those of holders that have used their share.
    fn sweep(&self, state: &mut State) {
        let now = Instant::now();
        if state
            .swept
            .is_some_and(|swept| now - swept < SWEEP_INTERVAL)
        {
            return;
        }
        state.swept = Some(now);
        let mut idle = Vec::new();
        for (holder, all) in &state.assigned {
            let mut own = all
                .iter()
                .filter_map(|(id, assigned)| {
                    let activity = assigned.connection.activity.lock();
                    (activity.requests == 0 && now - activity.idle_since >= GRACE)
                        .then(|| (activity.idle_since, *id, holder.clone()))
                })
                .peekable();
            if own.peek().is_some() && self.acquire(holder, all.len()).is_none() {
                idle.extend(own);
            }
        }
        idle.sort_unstable_by_key(|(since, id, _)| (*since, *id));
        idle.truncate(self.max.div_ceil(16).min(idle.len().div_ceil(2)));
        idle.reverse();
        state.evictable = idle;
    }
}

impl State {
    /// Removes the next evictable connection that has had no request since the search.
    fn take_idle(&mut self) -> Option<Arc<Shared>> {
        loop {
            let (since, id, holder) = self.evictable.pop()?;
            let assigned = self.assigned.get(&holder).and_then(|all| all.get(&id));
            let is_unused = assigned.is_some_and(|assigned| {
                let activity = assigned.connection.activity.lock();
                activity.requests == 0 && activity.idle_since == since
            });
            if is_unused {
                return self.remove(Some(&holder), id);
            }
        }
    }

    fn remove(&mut self, holder: Option<&Holder>, id: u64) -> Option<Arc<Shared>> {
        let Some(holder) = holder else {
            return Some(self.unassigned.remove(&id)?.0);
        };
        let all = self.assigned.get_mut(holder)?;
        let removed = all.remove(&id)?;
        if all.is_empty() {
            self.assigned.remove(holder);
        }
        Some(removed.connection)
    }
}

impl Slot {
    /// Counts the connection for a Service from now on. Returns false if that exceeds the share of the Service or of its client.
    pub(crate) fn assign(&self, service: Tenant, client: IpAddr) -> bool {
        let holder = (service, Some(client));
        let is_assigned = || self.shared.activity.lock().holder.as_ref() == Some(&holder);
        if is_assigned() {
            return true;
        }
        let state = &mut *self.limit.state.lock();
        // Another request of an HTTP/2 connection may have come first.
        if is_assigned() {
            return true;
        }
        let has_room = self.limit.assign(state, &holder, self.id, &self.shared);
        if has_room {
            let before = self.shared.activity.lock().holder.replace(holder);
            state.remove(before.as_ref(), self.id);
        }
        has_room
    }

    /// The Service for which the connection counts.
    pub(crate) fn service(&self) -> Option<Tenant> {
        let activity = self.shared.activity.lock();
        Some(activity.holder.as_ref()?.0.clone())
    }

    pub(crate) fn busy(self: &Arc<Self>) -> Busy {
        self.shared.activity.lock().requests += 1;
        Busy(self.clone())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let holder = self.shared.activity.lock().holder.take();
        self.limit.state.lock().remove(holder.as_ref(), self.id);
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut activity = self.0.shared.activity.lock();
        activity.requests -= 1;
        activity.idle_since = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    async fn admit(limit: &Arc<ConnectionLimit>, namespace: Option<&str>) -> Option<Arc<Slot>> {
        let admitted = timeout(2 * GRACE, limit.admit(namespace.map(Tenant::namespace))).await;
        Some(admitted.ok()?.0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_port_at_its_share_closes_only_its_own_idle_connections() {
        for (connections, descriptors) in [(17, 1000), (1000, 17)] {
            let limit = ConnectionLimit::new(connections, &Host::new(descriptors));
            let quiet = admit(&limit, Some("quiet")).await.unwrap();
            let mut streams = Vec::new();
            for _ in 0..20 {
                streams.extend(admit(&limit, Some("greedy")).await.map(|slot| slot.busy()));
            }
            assert_eq!(streams.len(), 14);
            assert!(admit(&limit, Some("quiet")).await.is_some());
            let idle = streams.pop().unwrap().0.clone();
            assert!(admit(&limit, Some("greedy")).await.is_some());
            assert!(idle.shared.evict.is_aborted() && !quiet.shared.evict.is_aborted());
            drop((quiet, streams, idle));
            assert!(limit.state.lock().assigned.is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn streams_and_silent_connections_leave_the_gateway_to_other_clients_and_namespaces() {
        let limit = ConnectionLimit::new(32, &Host::new(1000));
        let request = async |namespace: &str, client: u8| {
            let slot = admit(&limit, None).await.unwrap();
            slot.assign(Tenant::namespace(namespace), [192, 0, 2, client].into())
                .then(|| slot.busy())
        };
        let (mut streams, mut silent) = (Vec::new(), Vec::new());
        for (client, expect) in [(1, 25), (2, 28)] {
            for _ in 0..40 {
                streams.extend(request("greedy", client).await);
            }
            assert_eq!(streams.len(), expect);
        }
        for _ in 0..40 {
            silent.push(admit(&limit, None).await.unwrap());
        }
        assert!(request("quiet", 1).await.is_some());
        assert_eq!(
            silent
                .iter()
                .filter(|slot| !slot.shared.evict.is_aborted())
                .count(),
            3
        );
        assert!(streams.iter().all(|busy| !busy.0.shared.evict.is_aborted()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_replaces_one_that_is_still_idle() {
        let limit = ConnectionLimit::new(1000, &Host::new(40));
        let (holder, mut slots) = ((Tenant::namespace("web"), None), Vec::new());
        while limit.acquire(&holder, 0).is_some() {
            slots.extend(admit(&limit, Some("web")).await);
        }
        slots.extend(admit(&limit, Some("web")).await);
        let _request = slots[1].busy();
        drop(slots[2].busy());
        slots.extend(admit(&limit, Some("web")).await);
        let closed = (0..slots.len()).filter(|index| slots[*index].shared.evict.is_aborted());
        assert_eq!(Vec::from_iter(closed), [0, 3]);
    }
}
