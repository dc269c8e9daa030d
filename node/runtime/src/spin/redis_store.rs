//! A key-value store on a Redis server. Keys are stored as they are, so data that Spin wrote stays readable.

use async_trait::async_trait;
use bytes::Bytes;
use euston_sandbox::databases::DatabasePools;
use euston_sandbox::databases::redis::Reply;
use euston_sandbox::{KeyValue, KeyValueError, Swapped, Versioned};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

/// Sets the key to the first argument if it holds the second, or is absent when there is no second.
const SWAP: &[u8] = b"if redis.call('GET', KEYS[1]) == (ARGV[2] or false) then return redis.call('SET', KEYS[1], ARGV[1]) end";

/// A store's name is the server's URL.
pub(super) struct RedisStore(pub(super) DatabasePools);

impl RedisStore {
    async fn command(
        &self,
        url: &str,
        name: &str,
        mut arguments: Vec<&[u8]>,
    ) -> Result<Reply, KeyValueError> {
        // Redis rejects an empty batch.
        if arguments.is_empty() {
            return Ok(Reply::Array(Vec::new()));
        }
        arguments.insert(0, name.as_bytes());
        let reply = async { self.0.redis(url).await?.command(&arguments).await };
        reply
            .await
            .map_err(|error| KeyValueError::Other(error.to_string()))
    }

    async fn current(&self, url: &str, key: &str) -> Result<Option<Versioned>, KeyValueError> {
        self.command(url, "GET", vec![key.as_bytes()])
            .await
            .map(versioned)
    }
}

/// Redis has no versions, so a value's hash stands for one.
fn versioned(reply: Reply) -> Option<Versioned> {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let Reply::Bytes(value) = reply else {
        return None;
    };
    Some(Versioned {
        version: HASHER.hash_one(&value) | 1,
        value: value.into(),
    })
}

fn unexpected() -> KeyValueError {
    KeyValueError::Other("Redis sent a reply of an unexpected type".to_owned())
}

#[async_trait]
impl KeyValue for RedisStore {
    fn open(&self, url: &str) -> Result<String, KeyValueError> {
        Ok(url.to_owned())
    }

    async fn get(
        &self,
        url: &str,
        keys: Vec<String>,
        _: bool,
    ) -> Result<Vec<Option<Versioned>>, KeyValueError> {
        let keys = keys.iter().map(String::as_bytes).collect();
        match self.command(url, "MGET", keys).await? {
            Reply::Array(values) => Ok(values.into_iter().map(versioned).collect()),
            _ => Err(unexpected()),
        }
    }

    /// All keys are one page: Redis cannot resume after a key.
    async fn list(
        &self,
        url: &str,
        _: Option<String>,
    ) -> Result<(Vec<String>, bool), KeyValueError> {
        let Reply::Array(keys) = self.command(url, "KEYS", vec![b"*"]).await? else {
            return Err(unexpected());
        };
        let keys = keys.into_iter().map(|key| match key {
            Reply::Bytes(key) => Ok(String::from_utf8_lossy(&key).into_owned()),
            _ => Err(unexpected()),
        });
        Ok((keys.collect::<Result<_, _>>()?, false))
    }

    async fn set(&self, url: &str, pairs: Vec<(String, Bytes)>) -> Result<(), KeyValueError> {
        let pairs = pairs
            .iter()
            .flat_map(|(key, value)| [key.as_bytes(), value])
            .collect();
        self.command(url, "MSET", pairs).await.map(drop)
    }

    async fn delete(&self, url: &str, keys: Vec<String>) -> Result<(), KeyValueError> {
        let keys = keys.iter().map(String::as_bytes).collect();
        self.command(url, "DEL", keys).await.map(drop)
    }

    async fn increment(&self, url: &str, key: String, delta: i64) -> Result<i64, KeyValueError> {
        let delta = delta.to_string();
        match self
            .command(url, "INCRBY", vec![key.as_bytes(), delta.as_bytes()])
            .await?
        {
            Reply::Int(sum) => Ok(sum),
            _ => Err(unexpected()),
        }
    }

    async fn swap(
        &self,
        url: &str,
        key: String,
        version: u64,
        value: Bytes,
    ) -> Result<Swapped, KeyValueError> {
        let current = self.current(url, &key).await?;
        if current.as_ref().map_or(0, |current| current.version) != version {
            return Ok(Swapped::Moved(current));
        }
        let mut arguments = vec![SWAP, b"1", key.as_bytes(), &value];
        arguments.extend(current.as_ref().map(|current| &current.value[..]));
        match self.command(url, "EVAL", arguments).await? {
            Reply::Nil => Ok(Swapped::Moved(self.current(url, &key).await?)),
            _ => Ok(Swapped::Done),
        }
    }
}
