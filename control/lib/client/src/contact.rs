//! Retry pauses that end early when a server is reachable again.
//!
//! After an outage of a minute, the pauses between attempts are long. A process shares its
//! connections, so any new connection ends all pauses, and a node does not idle for seconds after a
//! server is back.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Notify;

/// The minimum pause, so that a server which accepts connections but serves nothing is not retried
/// in a tight loop.
const LEAST: Duration = Duration::from_secs(1);

static CONTACT: Contact = Contact(Notify::const_new());

struct Contact(Notify);

/// Waits before a retry: for `delay`, or until this process has a new connection to a server.
pub async fn pause(delay: Duration) {
    CONTACT.pause(delay).await;
}

/// There is a new connection to a server.
pub(crate) fn made() {
    CONTACT.0.notify_waiters();
}

impl Contact {
    async fn pause(&self, delay: Duration) {
        let mut made = pin!(self.0.notified());
        made.as_mut().enable();
        let least = delay.min(LEAST);
        tokio::time::sleep(least).await;
        // Either the timeout or a new connection ends the pause.
        let _ = tokio::time::timeout(delay - least, made).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_with_the_outage_but_not_at_once() {
        let ms = Duration::from_millis;
        for (delay, made, expect) in [
            (10_000, None, 10_000),
            (10_000, Some(4_000), 4_000),
            (10_000, Some(10), 1_000),
            (10_000, Some(12_000), 10_000),
            (50, Some(10), 50),
        ] {
            let contact = Contact(Notify::new());
            let begun = Instant::now();
            let pause = async {
                contact.pause(ms(delay)).await;
                begun.elapsed()
            };
            let connect = async {
                if let Some(made) = made {
                    tokio::time::sleep(ms(made)).await;
                    contact.0.notify_waiters();
                }
            };
            let (took, ()) = tokio::join!(pause, connect);
            assert_eq!(took, ms(expect), "{delay} {made:?}");
        }
    }
}
