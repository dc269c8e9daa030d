//! `wasi:keyvalue`, with an in-memory backend that the test controls.

use crate::common::{Recorder, example, get, read, run, spec, start};
use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::{Entry, KeyValue, KeyValueError, Swapped, Versioned};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One bucket, `default`, with pages of two keys.
#[derive(Default)]
pub(crate) struct Memory {
    values: Mutex<BTreeMap<String, Versioned>>,
    /// This many swaps fail because a concurrent writer has just added 10.
    rivals: Mutex<u32>,
}

type Result<T> = std::result::Result<T, KeyValueError>;

impl Memory {
    fn put(&self, key: String, value: Bytes) {
        let mut values = self.values.lock();
        let version = values.get(&key).map_or(1, |found| found.version + 1);
        values.insert(key, Versioned { version, value });
    }

    fn find(&self, key: &str) -> Option<Versioned> {
        self.values.lock().get(key).cloned()
    }

    fn add(&self, key: &str, delta: i64) -> i64 {
        let text = self.find(key).map_or(Bytes::from("0"), |found| found.value);
        let number: i64 = String::from_utf8_lossy(&text)
            .parse()
            .expect("a whole number");
        self.put(key.to_owned(), (number + delta).to_string().into());
        number + delta
    }
}

#[async_trait]
impl KeyValue for Memory {
    fn open(&self, name: &str) -> Result<String> {
        match name {
            "default" => Ok(name.to_owned()),
            "secret" => Err(KeyValueError::AccessDenied),
            _ => Err(KeyValueError::NoSuchStore),
        }
    }

    async fn get(
        &self,
        _bucket: &str,
        keys: Vec<String>,
        _values: bool,
    ) -> Result<Vec<Option<Versioned>>> {
        Ok(keys.iter().map(|key| self.find(key)).collect())
    }

    async fn list(&self, _bucket: &str, after: Option<String>) -> Result<(Vec<String>, bool)> {
        let values = self.values.lock();
        let after = after.unwrap_or_default();
        let mut keys = values.keys().filter(|key| **key > after).cloned();
        let page = keys.by_ref().take(2).collect();
        Ok((page, keys.next().is_some()))
    }

    async fn set(&self, _bucket: &str, pairs: Vec<(String, Bytes)>) -> Result<()> {
        if pairs.iter().any(|(_, value)| value.len() > 100) {
            return Err(KeyValueError::Other("100 bytes are enough".to_owned()));
        }
        pairs
            .into_iter()
            .for_each(|(key, value)| self.put(key, value));
        Ok(())
    }

    async fn delete(&self, _bucket: &str, keys: Vec<String>) -> Result<()> {
        let mut values = self.values.lock();
        values.retain(|key, _| !keys.contains(key));
        Ok(())
    }

    async fn increment(&self, _bucket: &str, key: String, delta: i64) -> Result<i64> {
        Ok(self.add(&key, delta))
    }

    async fn swap(
        &self,
        _bucket: &str,
        key: String,
        version: u64,
        value: Bytes,
    ) -> Result<Swapped> {
        let rival = {
            let mut rivals = self.rivals.lock();
            let one = *rivals > 0;
            *rivals = rivals.saturating_sub(1);
            one
        };
        if rival {
            self.add(&key, 10);
        }
        let found = self.find(&key);
        if found.as_ref().map_or(0, |found| found.version) != version {
            return Ok(Swapped::Moved(found));
        }
        self.put(key, value);
        Ok(Swapped::Done)
    }
}

#[tokio::test]
async fn buckets_are_read_written_and_swapped() {
    let Some(image) = example("tally").await else {
        return;
    };
    let memory = Arc::new(Memory::default());
    let mut spec = spec(&image, Entry::Http, &Arc::new(Recorder::default()));
    spec.key_value = Some(memory.clone());
    let container = start(spec).await;
    for (path, rivals, status, body) in [
        ("/get", 0, 200, "nothing\n"),
        ("/", 0, 200, "1\n"),
        ("/?by=-3", 0, 200, "-2\n"),
        // Two concurrent writes intervene, and neither is lost.
        ("/bake?key=swapped", 2, 200, "21\n"),
        ("/bake?key=swapped&times=3", 0, 200, "24\n"),
        ("/fill?key=big&bytes=101", 0, 500, "100 bytes are enough\n"),
        ("/fill?key=a&bytes=3", 0, 200, "filled\n"),
        ("/get?key=a", 0, 200, "xxx\n"),
        ("/keys", 0, 200, "a\ncookies\nswapped\n"),
        (
            "/shelf",
            0,
            200,
            "shelf/oat=36\nnothing\nshelf/ginger=24\n(false, true)\n",
        ),
        ("/?bucket=secret", 0, 403, "access-denied\n"),
        ("/?bucket=none", 0, 404, "no-such-store\n"),
    ] {
        *memory.rivals.lock() = rivals;
        let response = container.handle(get(path)).await.expect(path);
        assert_eq!(read(response).await, (status, body.to_owned()), "{path}");
    }

    let (exit, output) = run(&image, |spec| {
        spec.key_value = Some(memory);
        spec.args = ["tally", "swapped", "2"].map(str::to_owned).to_vec();
    })
    .await;
    assert_eq!((exit.code, &*output.stdout()), (0, "26\n"), "{exit}");
    // Without any buckets, none can be opened.
    let (exit, output) = run(&image, |_| {}).await;
    assert_eq!(exit.code, 1);
    assert!(output.stderr().contains("AccessDenied"));
}

#[tokio::test]
async fn a_server_of_wasi_03_has_them_too() {
    let Some(image) = example("streams").await else {
        return;
    };
    let mut spec = spec(&image, Entry::Http, &Arc::new(Recorder::default()));
    spec.key_value = Some(Arc::new(Memory::default()));
    let container = start(spec).await;
    for body in ["1\n", "2\n"] {
        let response = container.handle(get("/count?key=cookies")).await.unwrap();
        assert_eq!(read(response).await, (200, body.to_owned()));
    }
}
