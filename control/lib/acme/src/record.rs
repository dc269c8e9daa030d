//! The state of the unfinished work for one Secret, and when to continue it.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

const HOUR: Duration = Duration::from_secs(3600);
/// The first and the longest wait before a new order. Let's Encrypt allows five failed validations of a host per hour.
const REORDER: (Duration, Duration) = (Duration::from_secs(120), HOUR.saturating_mul(4));
/// The same before an existing order is continued, which does not count against such limits.
const RESUME: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));
/// Let's Encrypt's orders expire after a week, and its rate limits cover at most a week.
const WEEK: Duration = HOUR.saturating_mul(7 * 24);
/// Keeps within five certificates per week.
const AFTER_UNUSABLE: Duration = HOUR.saturating_mul(36);
/// A single error, such as a 404 from a lagging replica, does not prove that an order is gone.
const REJECTIONS_MAX: u32 = 5;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) directory: String,
    pub(crate) hosts: BTreeSet<String>,
    /// The fingerprint of the certificate that was due, if this is a renewal.
    pub(crate) renews: Option<String>,
    pub(crate) order: Option<Placed>,
    /// Orders in a row that could not be placed or were abandoned.
    pub(crate) failures: u32,
    pub(crate) failed_at: Option<SystemTime>,
    pub(crate) retry_at: Option<SystemTime>,
}

/// An order that exists at the CA.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Placed {
    pub(crate) url: String,
    /// The certificate's private key, in PEM.
    pub(crate) key: String,
    pub(crate) created: SystemTime,
    /// The certificate, once it is downloaded.
    pub(crate) chain: Option<String>,
    failures: u32,
    rejections: u32,
}

/// What a failure means for the order.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    /// It can be continued.
    Interrupted,
    /// The CA refused a request about it.
    Rejected,
    /// It cannot yield a certificate.
    Invalid,
    /// Its certificate is unusable, and another would be too.
    Unusable,
}

impl Placed {
    pub(crate) fn new(url: String, key: String, created: SystemTime) -> Self {
        Self {
            url,
            key,
            created,
            chain: None,
            failures: 0,
            rejections: 0,
        }
    }

    pub(crate) fn age(&self, now: SystemTime) -> Duration {
        now.duration_since(self.created).unwrap_or_default()
    }
}

impl Record {
    pub(crate) fn new(directory: &str, hosts: BTreeSet<String>) -> Self {
        Self {
            directory: directory.to_owned(),
            hosts,
            ..Self::default()
        }
    }

    pub(crate) fn chain(&self) -> Option<&str> {
        self.order.as_ref()?.chain.as_deref()
    }

    /// Whether it is work towards a certificate for `hosts`. One that was issued for more hosts is still used.
    pub(crate) fn serves(&self, directory: &str, hosts: &BTreeSet<String>) -> bool {
        let is_covered = self.chain().is_some() && self.hosts.is_superset(hosts);
        self.directory == directory && (self.hosts == *hosts || is_covered)
    }

    /// Schedules the next attempt, and returns the wait.
    pub(crate) fn postpone(&mut self, delay: Duration, now: SystemTime) -> Duration {
        let delay = delay.min(WEEK);
        self.retry_at = Some(now + delay);
        delay
    }

    /// The time until the next attempt. A wait above the limit was dated by a clock that has since been set back.
    pub(crate) fn wait(&self, now: SystemTime) -> Option<Duration> {
        let left = self.retry_at?.duration_since(now).ok();
        left.filter(|left| *left <= WEEK + HOUR)
    }

    /// Counts a failure, abandons an order that cannot succeed, and returns the wait before the next attempt.
    pub(crate) fn fail(
        &mut self,
        effect: Effect,
        retry_after: Option<Duration>,
        now: SystemTime,
    ) -> Duration {
        self.failed_at = Some(now);
        self.order = self.order.take().and_then(|mut order| {
            order.failures = order.failures.saturating_add(1);
            order.rejections = match effect {
                Effect::Interrupted => 0,
                Effect::Rejected => order.rejections.saturating_add(1),
                Effect::Invalid | Effect::Unusable => return None,
            };
            let is_alive = order.rejections < REJECTIONS_MAX && order.age(now) < WEEK;
            (is_alive || order.chain.is_some()).then_some(order)
        });
        let delay = match (&self.order, effect) {
            (Some(order), _) => back_off(RESUME, order.failures),
            (None, Effect::Unusable) => AFTER_UNUSABLE,
            (None, _) => {
                self.failures = self.failures.saturating_add(1);
                back_off(REORDER, self.failures)
            }
        };
        self.postpone(delay.max(retry_after.unwrap_or_default()), now)
    }
}

fn back_off((first, max): (Duration, Duration), failures: u32) -> Duration {
    euston_retry::exponential(first, max, failures.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: SystemTime = SystemTime::UNIX_EPOCH;

    fn hosts(names: &str) -> BTreeSet<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    fn placed(chain: Option<&str>) -> Record {
        let mut order = Placed::new("url".into(), "key".into(), START);
        order.chain = chain.map(str::to_owned);
        Record {
            order: Some(order),
            ..Record::new("ca", hosts("a b"))
        }
    }

    #[test]
    fn new_orders_slow_down_and_obey_retry_after() {
        let mut record = Record::default();
        let mut fail = |retry_after| record.fail(Effect::Interrupted, retry_after, START);
        let minutes = [(); 9].map(|()| fail(None).as_secs() / 60);
        assert_eq!(minutes, [2, 4, 8, 16, 32, 64, 128, 240, 240]);
        assert_eq!(fail(Some(HOUR)), HOUR * 4);
        assert_eq!(fail(Some(HOUR * 24)), HOUR * 24);
        assert_eq!(fail(Some(Duration::MAX)), WEEK);
    }

    #[test]
    fn an_order_is_abandoned_only_if_it_cannot_succeed() {
        for (chain, effect, times, age, is_kept, seconds) in [
            (None, Effect::Interrupted, 1, HOUR, true, 2),
            (None, Effect::Interrupted, 100, HOUR, true, 300),
            (None, Effect::Interrupted, 1, WEEK, false, 120),
            (Some("pem"), Effect::Interrupted, 100, WEEK * 9, true, 300),
            (None, Effect::Rejected, 4, HOUR, true, 16),
            (None, Effect::Rejected, 5, HOUR, false, 120),
            (None, Effect::Invalid, 1, HOUR, false, 120),
            (Some("pem"), Effect::Unusable, 1, HOUR, false, 36 * 3600),
        ] {
            let mut record = placed(chain);
            let delays: Vec<_> = (0..times)
                .map(|_| record.fail(effect, None, START + age))
                .collect();
            let got = (record.order.is_some(), delays[times - 1].as_secs());
            assert_eq!(
                got,
                (is_kept, seconds),
                "{effect:?} {times} times at {age:?}"
            );
        }
    }

    #[test]
    fn an_issued_certificate_also_serves_fewer_hosts() {
        for (chain, directory, wanted, expect) in [
            (None, "ca", "a b", true),
            (None, "ca", "a", false),
            (Some("pem"), "ca", "a", true),
            (Some("pem"), "ca", "a c", false),
            (Some("pem"), "other", "a b", false),
        ] {
            let serves = placed(chain).serves(directory, &hosts(wanted));
            assert_eq!(serves, expect, "{chain:?} {directory} {wanted}");
        }
    }

    #[test]
    fn a_retry_does_not_wait_for_the_date_of_a_wrong_clock() {
        let (mut record, wrong) = (Record::default(), START + 4 * WEEK);
        record.postpone(HOUR, wrong);
        assert_eq!((record.wait(wrong), record.wait(START)), (Some(HOUR), None));
    }
}
