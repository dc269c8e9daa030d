//! Transactions.

use std::cmp::Ordering;
use std::sync::Arc;

use super::record::Edit;
use super::{Key, Record, State, check_txn, history};
use crate::error::Error;
use crate::kv::{KeyRange, KeyValue, Revision};
use crate::txn::{Compare, CompareOp, CompareTarget, Op, OpResponse, Txn, TxnResponse};

impl State {
    /// Runs a transaction. An error leaves the state as it was.
    pub(crate) fn apply(&mut self, txn: &Txn) -> Result<TxnResponse, Error> {
        check_txn(txn)?;
        // Evaluate all conditions, and check all operations that can fail, before writing anything.
        let mut path = Vec::with_capacity(1);
        self.choose(txn, &mut path)?;
        let mut edits = Vec::new();
        let response = self.run(txn, &mut path.into_iter(), &mut edits)?;
        if !edits.is_empty() {
            self.record(edits.into());
        }
        Ok(response)
    }

    /// Notes which branch runs, of this transaction and of those nested in the branch, in the order in which they run.
    fn choose(&self, txn: &Txn, path: &mut Vec<bool>) -> Result<(), Error> {
        let succeeded = txn.compare.iter().all(|compare| self.holds(compare));
        path.push(succeeded);
        for op in branch(txn, succeeded) {
            match op {
                Op::Put {
                    key,
                    lease,
                    ignore_value,
                    ignore_lease,
                    ..
                } => {
                    if (*ignore_value || *ignore_lease) && !self.live.contains_key(&key[..]) {
                        return Err(Error::KeyNotFound { key: key.clone() });
                    }
                    if !ignore_lease {
                        self.check_lease(*lease)?;
                    }
                }
                Op::Delete { .. } => {}
                Op::Range(request) => self.check_readable(request)?,
                Op::Txn(txn) => self.choose(txn, path)?,
            }
        }
        Ok(())
    }

    /// Runs the branches that were chosen.
    fn run(
        &mut self,
        txn: &Txn,
        path: &mut impl Iterator<Item = bool>,
        edits: &mut Vec<Edit>,
    ) -> Result<TxnResponse, Error> {
        // One for each transaction that runs, so there is always a next one.
        let succeeded = path.next().unwrap_or_default();
        let ops = branch(txn, succeeded);
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            responses.push(match op {
                Op::Put { .. } => OpResponse::Put {
                    prev_kv: self.put(op, edits),
                },
                Op::Delete { range, prev_kv } => {
                    let deleted = self.delete(range, edits);
                    let wanted = if *prev_kv { &deleted[..] } else { &[] };
                    OpResponse::Delete {
                        deleted: deleted.len() as u64,
                        prev_kvs: wanted.iter().map(Record::show).collect(),
                    }
                }
                Op::Range(request) => {
                    let mut response = self.range_amid(request, !edits.is_empty())?;
                    response.revision = self.revision_amid(edits);
                    OpResponse::Range(response)
                }
                Op::Txn(txn) => OpResponse::Txn(self.run(txn, path, edits)?),
            });
        }
        Ok(TxnResponse {
            succeeded,
            revision: self.revision_amid(edits),
            responses,
        })
    }

    /// The current revision within a transaction that has made these edits.
    fn revision_amid(&self, edits: &[Edit]) -> Revision {
        self.revision + u64::from(!edits.is_empty())
    }

    /// Applies the put `op`, and returns the previous key-value. The caller has checked that the
    /// key exists if its value or lease is to be kept.
    fn put(&mut self, op: &Op, edits: &mut Vec<Edit>) -> Option<KeyValue> {
        let Op::Put {
            key,
            value,
            lease,
            ignore_value,
            ignore_lease,
        } = op
        else {
            return None;
        };
        let revision = self.revision + 1;
        let before = self.live.get(&key[..]).cloned();
        let after = match &before {
            Some(before) => Record {
                key: Arc::clone(&before.key),
                value: if *ignore_value {
                    before.value.clone()
                } else {
                    Box::from(&value[..])
                },
                create_revision: before.create_revision,
                mod_revision: revision,
                version: before.version + 1,
                lease: if *ignore_lease { before.lease } else { *lease },
            },
            // Copied, like the value, so that it does not keep the command's larger buffer alive.
            None => Record {
                key: Key::from(&key[..]),
                value: Box::from(&value[..]),
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                lease: *lease,
            },
        };
        let shown = before.as_ref().map(Record::show);
        self.replace(after, before, edits);
        shown
    }

    /// Deletes a range, and returns what was in it.
    fn delete(&mut self, range: &KeyRange, edits: &mut Vec<Edit>) -> Vec<Arc<Record>> {
        let doomed: Vec<Arc<Record>> = self.live_in(range).cloned().collect();
        for before in &doomed {
            self.remove(Arc::clone(before), edits);
        }
        doomed
    }

    /// Makes `after` the newest version of its key in the next revision, and keeps the previous one
    /// for historical reads.
    pub(super) fn replace(
        &mut self,
        after: Record,
        before: Option<Arc<Record>>,
        edits: &mut Vec<Edit>,
    ) {
        let after = Arc::new(after);
        let lease_before = before.as_ref().map_or(0, |before| before.lease);
        self.add(Arc::clone(&after), lease_before);
        if let Some(before) = &before {
            self.retire(Arc::clone(before));
        }
        edits.push(Edit { after, before });
    }

    /// Adds a version to the live keys. `lease_before` is the previous version's lease, or 0.
    pub(super) fn add(&mut self, record: Arc<Record>, lease_before: i64) {
        self.attach(&record.key, lease_before, record.lease);
        self.live_bytes += history::live_bytes(record.bytes());
        self.live.insert(Arc::clone(&record.key), record);
    }

    /// Removes a key in the next revision, and keeps its last version for historical reads.
    pub(super) fn remove(&mut self, before: Arc<Record>, edits: &mut Vec<Edit>) {
        self.live.remove(&before.key);
        self.attach(&before.key, before.lease, 0);
        self.retire(Arc::clone(&before));
        let after = Record::deletion(self.revision + 1, Arc::clone(&before.key));
        edits.push(Edit {
            after: Arc::new(after),
            before: Some(before),
        });
    }

    /// Keeps a version that the next revision supersedes.
    fn retire(&mut self, record: Arc<Record>) {
        let revision = self.revision + 1;
        self.live_bytes -= history::live_bytes(record.bytes());
        // Put and deleted in one transaction: no revision shows it, and its slot in `past` belongs
        // to the previous version.
        if record.mod_revision == revision {
            return;
        }
        let key = super::PastKey {
            key: Arc::clone(&record.key),
            until: revision,
        };
        self.past.insert(key, record);
    }

    fn holds(&self, compare: &Compare) -> bool {
        if let KeyRange::Key(key) = &compare.range {
            return match self.live.get(&key[..]) {
                Some(record) => holds_of(compare, record),
                None => holds_of_none(compare),
            };
        }
        let mut keys = self.live_in(&compare.range).peekable();
        if keys.peek().is_none() {
            return holds_of_none(compare);
        }
        keys.all(|record| holds_of(compare, record))
    }
}

/// The steps that run.
fn branch(txn: &Txn, succeeded: bool) -> &[Op] {
    if succeeded {
        &txn.success
    } else {
        &txn.failure
    }
}

/// Evaluates a comparison for a missing key: all numbers are 0, and no value comparison holds.
fn holds_of_none(compare: &Compare) -> bool {
    let stored_to_given = match &compare.target {
        CompareTarget::ModRevision(given)
        | CompareTarget::CreateRevision(given)
        | CompareTarget::Version(given) => 0_u64.cmp(given),
        CompareTarget::Lease(given) => 0_i64.cmp(given),
        CompareTarget::Value(_) => return false,
    };
    related(compare.op, stored_to_given)
}

fn holds_of(compare: &Compare, record: &Record) -> bool {
    let stored_to_given = match &compare.target {
        CompareTarget::ModRevision(given) => record.mod_revision.cmp(given),
        CompareTarget::CreateRevision(given) => record.create_revision.cmp(given),
        CompareTarget::Version(given) => record.version.cmp(given),
        CompareTarget::Value(given) => record.value[..].cmp(&given[..]),
        CompareTarget::Lease(given) => record.lease.cmp(given),
    };
    related(compare.op, stored_to_given)
}

fn related(op: CompareOp, stored_to_given: Ordering) -> bool {
    match op {
        CompareOp::Equal => stored_to_given.is_eq(),
        CompareOp::NotEqual => stored_to_given.is_ne(),
        CompareOp::Greater => stored_to_given.is_gt(),
        CompareOp::Less => stored_to_given.is_lt(),
    }
}
