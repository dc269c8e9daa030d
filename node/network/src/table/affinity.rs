//! Session affinity (`sessionAffinity: ClientIP`).

use ahash::AHashMap;
use euston_shares::{Permit, Pool, Tenant};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Clients that a node tracks for all Services: a few MiB. Further clients also keep their pod, but
/// without a timeout.
pub(super) const CLIENTS_MAX: usize = 131_072;
/// How often expired sessions are removed while the table is full.
const TIDY_EVERY: Duration = Duration::from_secs(1);

/// When each client of a Service was last seen.
#[derive(Debug)]
pub(crate) struct Sessions(Mutex<Clients>);

#[derive(Debug, Default)]
struct Clients {
    by_ip: AHashMap<IpAddr, Session>,
    tidied: Option<Instant>,
    /// A unit for each client.
    permit: Option<Permit>,
}

#[derive(Debug)]
struct Session {
    last: Instant,
    turn: u64,
}

impl Sessions {
    pub(super) fn new(pool: &Pool, tenant: &Tenant) -> Self {
        Self(Mutex::new(Clients {
            permit: pool.try_acquire(tenant, 0),
            ..Clients::default()
        }))
    }

    /// The client's session number, which changes when it returns after more than `timeout`. Its
    /// pod is derived from its address and this number, so that nodes agree without coordination.
    pub(super) fn turn(&self, client: IpAddr, timeout: Duration, now: Instant) -> u64 {
        let mut clients = self.0.lock();
        let away = |session: &Session| now.saturating_duration_since(session.last) > timeout;
        if let Some(session) = clients.by_ip.get_mut(&client) {
            if away(session) {
                session.turn += 1;
            }
            session.last = now;
            return session.turn;
        }
        let Clients {
            by_ip,
            tidied,
            permit: Some(permit),
        } = &mut *clients
        else {
            return 0;
        };
        let mut has_room = permit.try_grow(1);
        if !has_room && tidied.is_none_or(|at| now.saturating_duration_since(at) > TIDY_EVERY) {
            *tidied = Some(now);
            by_ip.retain(|_, session| !away(session));
            permit.shrink(permit.units() - by_ip.len());
            has_room = permit.try_grow(1);
        }
        if has_room {
            by_ip.insert(client, Session { last: now, turn: 0 });
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_lasts_as_long_as_the_client_keeps_coming() {
        let sessions = Sessions::new(&Pool::new(8), &Tenant::namespace("a"));
        let begun = Instant::now();
        let timeout = Duration::from_secs(10);
        for (client, at, expect) in [
            (1, 0, 0),
            (1, 10, 0),
            (1, 20, 0),
            (2, 20, 0),
            (1, 31, 1),
            (2, 30, 0),
            (1, 32, 1),
            (1, 60, 2),
        ] {
            let ip = IpAddr::from([192, 0, 2, client]);
            let now = begun + Duration::from_secs(at);
            assert_eq!(sessions.turn(ip, timeout, now), expect, "{client} at {at}");
        }
    }

    #[test]
    fn a_crowd_is_not_remembered_without_end() {
        let pool = Pool::new(8);
        let [sessions, quiet] =
            ["greedy", "quiet"].map(|name| Sessions::new(&pool, &Tenant::namespace(name)));
        let now = Instant::now();
        let timeout = Duration::from_secs(10);
        let client = |number: u32| IpAddr::from(number.to_be_bytes());
        for number in 0..20 {
            sessions.turn(client(number), timeout, now);
        }
        assert_eq!(sessions.0.lock().by_ip.len(), 7);
        quiet.turn(client(0), timeout, now);
        assert_eq!(quiet.turn(client(0), timeout, now + 2 * timeout), 1);
        sessions.turn(client(u32::MAX), timeout, now + 2 * timeout);
        let left = sessions.0.lock().by_ip.len();
        assert_eq!(left, 1, "those who left made room");
    }
}
