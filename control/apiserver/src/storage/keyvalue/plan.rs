//! Plans a batch of writes to the buckets of one namespace. No I/O.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use euston_api::keyvalue::{CallResponse, Delete, Found, QUOTA_BYTES, QUOTA_KEYS, Verb};
use euston_model::buckets::{BucketUsage, NamespaceUsage, total};

/// What the buckets of a namespace may hold together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// How many keys.
    pub keys: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
}

impl Limits {
    /// For writes that add nothing, to which limits do not apply.
    pub(super) const NONE: Self = Limits { keys: 0, bytes: 0 };
}

/// A write to a bucket.
#[derive(Debug, Clone)]
pub struct Write {
    /// Its name.
    pub bucket: String,
    /// What is to be done; reading verbs do nothing here.
    pub verb: Verb,
    /// The limits at the time of the request.
    pub limits: Limits,
}

/// A bucket and a key in it.
pub type BucketKey = (String, String);

/// The result of planning a write.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    /// It is part of the plan.
    Done(CallResponse),
    /// It changes nothing, for this reason.
    Refused(Refusal),
    /// It depends on a version that the plan itself makes, and has to come after it.
    Later,
}

/// Why a write is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The namespace is full.
    Quota(String),
    /// The current value does not allow this operation.
    Value(String),
}

/// A sequence of writes, applied on top of the stored values.
pub struct Plan {
    stored: HashMap<BucketKey, Found>,
    /// The resulting values; `None` for a deleted key.
    changes: BTreeMap<BucketKey, Option<Bytes>>,
    ledger: NamespaceUsage,
}

impl Plan {
    /// `stored` must contain every existing key that the writes name.
    pub fn new(stored: HashMap<BucketKey, Found>, ledger: NamespaceUsage) -> Self {
        Plan {
            stored,
            changes: BTreeMap::new(),
            ledger,
        }
    }

    /// What is to be written, and what the buckets hold then.
    pub fn finish(self) -> (BTreeMap<BucketKey, Option<Bytes>>, NamespaceUsage) {
        (self.changes, self.ledger)
    }

    /// Deletes an entry that has expired. Call it before adding writes.
    pub fn expire(&mut self, (bucket, key): &BucketKey) {
        let keys = vec![key.clone()];
        self.add(&Write {
            bucket: bucket.clone(),
            verb: Verb::Delete(Delete { keys }),
            limits: Limits::NONE,
        });
    }

    /// Adds a write, as a whole or not at all.
    pub fn add(&mut self, write: &Write) -> Outcome {
        let mut steps: Vec<(&str, Option<Bytes>)> = Vec::new();
        let mut answer = CallResponse::default();
        match &write.verb {
            Verb::Get(_) | Verb::List(_) => {}
            Verb::Set(set) => {
                // A key that is named twice is written once, so that it is counted once.
                let last: BTreeMap<&str, &Bytes> =
                    set.pairs.iter().map(|p| (&*p.key, &p.value)).collect();
                steps.extend(last.into_iter().map(|(key, v)| (key, Some(v.clone()))));
            }
            Verb::Delete(delete) => {
                let mut keys: Vec<&str> = delete.keys.iter().map(String::as_str).collect();
                keys.sort_unstable();
                keys.dedup();
                steps.extend(keys.into_iter().map(|key| (key, None)));
            }
            Verb::Increment(increment) => {
                let key = &increment.key;
                let now = self.value(&write.bucket, key);
                match add(key, now.as_deref(), increment.delta) {
                    Ok(number) => {
                        answer.number = number;
                        steps.push((key, Some(number.to_string().into())));
                    }
                    Err(why) => return Outcome::Refused(Refusal::Value(why)),
                }
            }
            Verb::Swap(swap) => {
                let place = (write.bucket.clone(), swap.key.clone());
                if self.changes.contains_key(&place) {
                    return Outcome::Later;
                }
                let now = self.stored.get(&place).cloned().unwrap_or_default();
                if now.version != swap.version {
                    answer.moved = true;
                    answer.found.push(now);
                    return Outcome::Done(answer);
                }
                steps.push((&swap.key, Some(swap.value.clone())));
            }
        }
        match self.charge(write, &steps) {
            Ok(usage) if usage.keys == 0 => {
                self.ledger.remove(&write.bucket);
            }
            Ok(usage) => {
                self.ledger.insert(write.bucket.clone(), usage);
            }
            Err(why) => return Outcome::Refused(Refusal::Quota(why)),
        }
        for (key, value) in steps {
            // Deleting an absent key needs no write.
            if value.is_some() || self.value(&write.bucket, key).is_some() {
                self.changes
                    .insert((write.bucket.clone(), key.to_owned()), value);
            }
        }
        Outcome::Done(answer)
    }

    /// The value of a key after the writes so far.
    fn value(&self, bucket: &str, key: &str) -> Option<Bytes> {
        let place = (bucket.to_owned(), key.to_owned());
        match self.changes.get(&place) {
            Some(changed) => changed.clone(),
            None => self.stored.get(&place).map(|found| found.value.clone()),
        }
    }

    /// What the bucket holds after these steps.
    fn charge(
        &self,
        write: &Write,
        steps: &[(&str, Option<Bytes>)],
    ) -> Result<BucketUsage, String> {
        let mut usage = self.ledger.get(&write.bucket).copied().unwrap_or_default();
        let before = usage;
        for (key, value) in steps {
            let size = |value: &Bytes| (key.len() + value.len()) as u64;
            if let Some(old) = self.value(&write.bucket, key) {
                usage.keys = usage.keys.saturating_sub(1);
                usage.bytes = usage.bytes.saturating_sub(size(&old));
            }
            if let Some(new) = value {
                usage.keys += 1;
                usage.bytes += size(new);
            }
        }
        let all = total(&self.ledger);
        let limits = write.limits;
        for (name, unit, before, after, all, limit) in [
            (
                QUOTA_KEYS,
                "keys",
                before.keys,
                usage.keys,
                all.keys,
                limits.keys,
            ),
            (
                QUOTA_BYTES,
                "bytes",
                before.bytes,
                usage.bytes,
                all.bytes,
                limits.bytes,
            ),
        ] {
            let sum = all.saturating_sub(before) + after;
            // After a quota was lowered, writes that do not increase usage are still allowed.
            if after > before && sum > limit {
                return Err(format!(
                    "exceeded quota: the buckets of the namespace hold {all} {unit} and may hold {limit}, and this would make \
                     it {sum}; delete keys, or ask for a ResourceQuota with more {name}"
                ));
            }
        }
        Ok(usage)
    }
}

/// Adds `delta` to a decimal value. An absent value counts as 0.
fn add(key: &str, now: Option<&[u8]>, delta: i64) -> Result<i64, String> {
    let number = match now {
        None => 0,
        Some(text) => {
            let number = std::str::from_utf8(text).ok().and_then(|t| t.parse().ok());
            number.ok_or_else(|| {
                format!(
                    "the value of {key:?} is not a decimal integer, so it cannot be incremented"
                )
            })?
        }
    };
    i64::checked_add(number, delta).ok_or_else(|| {
        format!("{key:?} is {number}, and adding {delta} to it overflows a 64-bit integer")
    })
}

#[cfg(test)]
mod tests {
    use euston_api::keyvalue::{Increment, Pair, Set, Swap};

    use super::*;

    const LIMITS: Limits = Limits { keys: 3, bytes: 20 };

    fn value(text: &str) -> Bytes {
        text.to_owned().into()
    }

    /// `a=1 b=2`, `-a -b`, `a+5`, `a@7=x`.
    fn verb(text: &str) -> Verb {
        let words = || text.split(' ');
        let (key, rest) = text.split_at(1);
        if text.starts_with('-') {
            let keys = words().map(|w| w[1..].to_owned()).collect();
            Verb::Delete(Delete { keys })
        } else if let Some(delta) = rest.strip_prefix('+') {
            let (key, delta) = (key.to_owned(), delta.parse().unwrap());
            Verb::Increment(Increment { key, delta })
        } else if let Some(rest) = rest.strip_prefix('@') {
            let (version, new) = rest.split_once('=').unwrap();
            Verb::Swap(Swap {
                key: key.to_owned(),
                version: version.parse().unwrap(),
                value: value(new),
            })
        } else {
            let pairs = words().map(|word| {
                let (key, new) = word.split_once('=').unwrap();
                let (key, value) = (key.to_owned(), value(new));
                Pair { key, value }
            });
            let pairs = pairs.collect();
            Verb::Set(Set { pairs })
        }
    }

    /// The store has `a=1` of version 7 and `b=xyz` of version 8 in the bucket `s`, and 1 key of 5 bytes in another.
    fn check(writes: &[&str], outcomes: &[&str], changes: &str, usage: (u64, u64)) {
        let place = |key: &str| ("s".to_owned(), key.to_owned());
        let found = |version, text| Found {
            version,
            value: value(text),
        };
        let stored = HashMap::from([(place("a"), found(7, "1")), (place("b"), found(8, "xyz"))]);
        let one = |keys, bytes| BucketUsage { keys, bytes };
        let ledger = BTreeMap::from([("o".to_owned(), one(1, 5)), ("s".to_owned(), one(2, 6))]);
        let mut plan = Plan::new(stored, ledger);
        let said: Vec<String> = writes
            .iter()
            .map(|text| {
                let write = Write {
                    bucket: "s".to_owned(),
                    verb: verb(text),
                    limits: LIMITS,
                };
                match plan.add(&write) {
                    Outcome::Done(answer) if answer.moved => {
                        format!("moved to {}", answer.found[0].version)
                    }
                    Outcome::Done(answer) => answer.number.to_string(),
                    Outcome::Refused(Refusal::Quota(why) | Refusal::Value(why)) => why,
                    Outcome::Later => "later".to_owned(),
                }
            })
            .collect();
        assert_eq!(said.len(), outcomes.len());
        for (said, expect) in said.iter().zip(outcomes) {
            assert!(said.contains(expect), "{writes:?}: {said}, not {expect}");
        }
        let (changed, ledger) = plan.finish();
        let changed: Vec<String> = changed
            .iter()
            .map(|((_, key), value)| match value {
                Some(value) => format!("{key}={}", String::from_utf8_lossy(value)),
                None => format!("-{key}"),
            })
            .collect();
        assert_eq!(changed.join(" "), changes, "{writes:?}");
        let usage = (usage.0 > 0).then_some(one(usage.0, usage.1));
        assert_eq!(ledger.get("s").copied(), usage, "{writes:?}");
        assert_eq!(ledger["o"], one(1, 5));
    }

    #[test]
    fn writes_see_what_those_before_them_did() {
        check(&["a+2", "a+-5"], &["3", "-2"], "a=-2", (2, 7));
        check(&["-b", "c+4", "c+4"], &["0", "4", "8"], "-b c=8", (2, 4));
        check(&["-a -b -a -z"], &["0"], "-a -b", (0, 0));
        check(&["a=5 a=66"], &["0"], "a=66", (2, 7));
        check(&["b+1"], &["not a decimal integer"], "", (2, 6));
        let most = format!("a+{}", i64::MAX);
        check(&[&most], &["64-bit integer"], "", (2, 6));
    }

    #[test]
    fn a_swap_needs_the_version_that_is_there() {
        check(&["a@7=2"], &["0"], "a=2", (2, 6));
        check(
            &["a@6=2", "c@1=2"],
            &["moved to 7", "moved to 0"],
            "",
            (2, 6),
        );
        // The version that the first write creates is unknown until it commits.
        check(&["a@7=2", "a@7=3"], &["0", "later"], "a=2", (2, 6));
        check(&["-b", "b@0=2"], &["0", "later"], "-b", (1, 2));
    }

    #[test]
    fn what_does_not_fit_is_refused_as_a_whole_and_what_frees_is_not() {
        check(
            &["c=1"],
            &["hold 3 keys and may hold 3, and this would make it 4"],
            "",
            (2, 6),
        );
        check(&["a=1234567890x"], &["this would make it 21"], "", (2, 6));
        check(&["a=1234567890"], &["0"], "a=1234567890", (2, 15));
        check(
            &["-a", "c=1", "d=1"],
            &["0", "0", "exceeded"],
            "-a c=1",
            (2, 6),
        );
    }
}
