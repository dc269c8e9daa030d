//! What a transaction has read before its first write. If it gives up the writer lock, it can still write as long as the same
//! statements have the same results.

use crate::Error;
use crate::sqlite::{Rows, Value, database};
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

/// The statements and parameters of one transaction. A larger one keeps the lock.
const BYTES_MAX: usize = 256 << 10;

pub(super) struct Read {
    pub(super) sql: String,
    pub(super) parameters: Vec<Value>,
    pub(super) digest: u64,
}

#[derive(Default)]
pub(super) struct Reads {
    pub(super) all: Vec<Read>,
    /// The transaction has written, or has read too much.
    pub(super) is_abandoned: bool,
    bytes: usize,
    keys: RandomState,
}

impl Reads {
    pub(super) fn record(&mut self, sql: &str, parameters: &[Value], result: &Result<Rows, Error>) {
        if self.is_abandoned {
            return;
        }
        let sizes = parameters.iter().map(|value| database::size(value.into()));
        self.bytes += size_of::<Read>() + sql.len() + sizes.sum::<usize>();
        if self.bytes > BYTES_MAX {
            return self.abandon();
        }
        let digest = self.digest(result);
        self.all.push(Read {
            sql: sql.to_owned(),
            parameters: parameters.to_vec(),
            digest,
        });
    }

    pub(super) fn abandon(&mut self) {
        (self.all, self.is_abandoned) = (Vec::new(), true);
    }

    pub(super) fn digest(&self, result: &Result<Rows, Error>) -> u64 {
        let rows = match result {
            Ok(rows) => rows,
            Err(error) => return self.keys.hash_one(error.to_string()),
        };
        let mut hasher = self.keys.build_hasher();
        rows.columns.hash(&mut hasher);
        for value in rows.rows.iter().flatten() {
            std::mem::discriminant(value).hash(&mut hasher);
            match value {
                Value::Null => {}
                Value::Integer(number) => number.hash(&mut hasher),
                Value::Real(number) => number.to_bits().hash(&mut hasher),
                Value::Text(text) => text.hash(&mut hasher),
                Value::Blob(bytes) => bytes.hash(&mut hasher),
            }
        }
        hasher.finish()
    }
}
