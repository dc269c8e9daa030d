//! Reads, at the newest revision and at older ones.

use std::ops::Bound;
use std::sync::Arc;

use super::{Key, PastKey, Record, State, check};
use crate::error::Error;
use crate::kv::{KeyRange, KeyValue, Revision};
use crate::txn::{RangeRequest, RangeResponse};

impl State {
    /// Rejects a read of the empty key, or at a compacted or future revision.
    pub(super) fn check_readable(&self, request: &RangeRequest) -> Result<(), Error> {
        check::check_range(&request.range, "range")?;
        request
            .at_revision
            .map_or(Ok(()), |at| self.check_revision(at))
    }

    /// Rejects a compacted or future revision.
    pub(super) fn check_revision(&self, requested: Revision) -> Result<(), Error> {
        if requested > self.revision {
            return Err(Error::FutureRevision {
                requested,
                current: self.revision,
            });
        }
        if requested < self.compacted {
            return Err(Error::Compacted {
                requested,
                compacted: self.compacted,
            });
        }
        Ok(())
    }

    /// Reads a range.
    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        self.range_amid(request, false)
    }

    /// Reads a range. `dirty` means that a running transaction has written, so the live keys are
    /// ahead of the newest revision.
    pub(super) fn range_amid(
        &self,
        request: &RangeRequest,
        dirty: bool,
    ) -> Result<RangeResponse, Error> {
        self.check_readable(request)?;
        let mut answer = RangeCollector::new(request);
        match request.at_revision {
            Some(at) if dirty || at < self.revision => {
                self.visit_at(&request.range, at, |record| answer.take(record));
            }
            _ => {
                let mut keys = self.live_in(&request.range);
                while !answer.is_full()
                    && let Some(record) = keys.next()
                {
                    answer.take(record);
                }
                // Count the remaining keys by iterating, because the map does not know the size of
                // a subrange.
                if self.all_live_in(&request.range) {
                    answer.count = self.live.len();
                } else {
                    answer.count += keys.count();
                }
            }
        }
        Ok(answer.finish(self.revision))
    }

    /// The keys of a range as they are now, in order.
    pub(super) fn live_in<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = &'a Arc<Record>> {
        self.live
            .range::<_, [u8]>(range.bounds())
            .map(|(_, record)| record)
    }

    /// Whether a range holds every key there is now.
    fn all_live_in(&self, range: &KeyRange) -> bool {
        [self.live.get_min(), self.live.get_max()]
            .into_iter()
            .flatten()
            .all(|(key, _)| range.contains(key))
    }

    /// Visits the keys of a range as they were at revision `at`, in order: those that have not changed since, merged
    /// with the versions that ended later.
    pub(super) fn visit_at(
        &self,
        range: &KeyRange,
        at: Revision,
        mut visit: impl FnMut(&Arc<Record>),
    ) {
        let mut live = self
            .live_in(range)
            .filter(|record| record.mod_revision <= at)
            .peekable();
        let mut past = self.next_past(
            range,
            PastKey {
                key: Key::from(&range.start()[..]),
                until: at + 1,
            },
            at,
        );
        loop {
            // A key is never in both: what lives unchanged since before `at` did not end after it.
            match (live.peek(), past) {
                (Some(now), Some(old)) if now.key < old.key => {
                    visit(now);
                    live.next();
                }
                (_, Some(old)) => {
                    visit(old);
                    past = self.next_past(range, PastKey::behind(&old.key), at);
                }
                (Some(now), None) => {
                    visit(now);
                    live.next();
                }
                (None, None) => return,
            }
        }
    }

    /// The first version in a range, at or behind `from`, that was there at revision `at` and has ended since.
    fn next_past(&self, range: &KeyRange, mut from: PastKey, at: Revision) -> Option<&Arc<Record>> {
        loop {
            let (found, record) = self
                .past
                .range::<_, PastKey>((Bound::Included(&from), Bound::Unbounded))
                .next()?;
            if range.ends_before(&found.key) {
                return None;
            }
            if found.until > at && record.mod_revision <= at {
                return Some(record);
            }
            from = if found.until > at {
                // The first version of this key that ends after `at` was also created after it.
                PastKey::behind(&found.key)
            } else {
                // All of them may have ended before: the search goes on among those that end later.
                PastKey {
                    key: Arc::clone(&found.key),
                    until: at + 1,
                }
            };
        }
    }
}

impl PastKey {
    /// Behind all versions of a key, and before the next key.
    fn behind(key: &Key) -> Self {
        Self {
            key: Arc::clone(key),
            until: Revision::MAX,
        }
    }
}

/// Collects what a request wants of the keys it is shown.
struct RangeCollector<'a> {
    request: &'a RangeRequest,
    kvs: Vec<KeyValue>,
    count: usize,
}

impl<'a> RangeCollector<'a> {
    fn new(request: &'a RangeRequest) -> Self {
        Self {
            request,
            kvs: Vec::new(),
            count: 0,
        }
    }

    /// Whether more keys are only to be counted.
    fn is_full(&self) -> bool {
        let limit = self.request.limit;
        self.request.count_only || (limit > 0 && self.kvs.len() >= limit)
    }

    fn take(&mut self, record: &Arc<Record>) {
        self.count += 1;
        if !self.is_full() {
            self.kvs.push(if self.request.keys_only {
                record.show_without_value()
            } else {
                record.show()
            });
        }
    }

    fn finish(self, revision: Revision) -> RangeResponse {
        RangeResponse {
            revision,
            more: !self.request.count_only && self.count > self.kvs.len(),
            count: self.count,
            kvs: self.kvs,
        }
    }
}
