//! Session affinity (`sessionAffinity: ClientIP`).

use ahash::AHashMap;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Clients of one Service that a node tracks: a few MiB. Further clients also keep their pod, but
/// without a timeout.
const CLIENTS_MAX: usize = 65_536;
/// How often expired sessions are removed while the table is full.
const TIDY_EVERY: Duration = Duration::from_secs(1);

/// When each client of a Service was last seen.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<Clients>);

#[derive(Debug, Default)]
struct Clients {
    by_ip: AHashMap<IpAddr, Session>,
    tidied: Option<Instant>,
}

#[derive(Debug)]
struct Session {
    last: Instant,
    turn: u64,
}

impl Sessions {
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
        let tidied = clients.tidied;
        if clients.by_ip.len() >= CLIENTS_MAX
            && tidied.is_none_or(|at| now.saturating_duration_since(at) > TIDY_EVERY)
        {
            clients.tidied = Some(now);
            clients.by_ip.retain(|_, session| !away(session));
        }
        if clients.by_ip.len() < CLIENTS_MAX {
            let session = Session { last: now, turn: 0 };
            clients.by_ip.insert(client, session);
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_lasts_as_long_as_the_client_keeps_coming() {
        let sessions = Sessions::default();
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
        let sessions = Sessions::default();
        let now = Instant::now();
        let timeout = Duration::from_secs(10);
        let client = |number: u32| IpAddr::from(number.to_be_bytes());
        for number in 0..CLIENTS_MAX as u32 + 10 {
            sessions.turn(client(number), timeout, now);
        }
        assert_eq!(sessions.0.lock().by_ip.len(), CLIENTS_MAX);
        sessions.turn(client(u32::MAX), timeout, now + 2 * timeout);
        let left = sessions.0.lock().by_ip.len();
        assert_eq!(left, 1, "those who left made room");
    }
}
