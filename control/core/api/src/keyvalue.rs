//! The key-value buckets that pods open through `wasi:keyvalue`: their names, their limits, and the
//! protocol between nodes and the API server.
//!
//! The messages are protobuf, so that nodes and servers of different versions stay compatible.

#[allow(deprecated)]
pub use crate::compat::Answer;

use prost::bytes::Bytes;

/// The API group of buckets.
pub const GROUP: &str = "keyvalue.euston.dev";
/// Its version.
pub const VERSION: &str = "v1";
/// The resource.
pub const BUCKETS: &str = "buckets";
/// The subresource for a bucket's contents.
pub const DATA: &str = "data";

/// Annotation on a pod: the comma-separated buckets that it may open. The default is
/// [`DEFAULT_BUCKET`], and an empty value allows none.
pub const ANNOTATION: &str = "euston.dev/keyvalue";
/// The bucket of pods that declare none. Opening the empty name also gives this one.
pub const DEFAULT_BUCKET: &str = "default";

/// The quota resource for the total size of a namespace's keys and values.
pub const QUOTA_BYTES: &str = "keyvalue.euston.dev/bytes";
/// The quota resource for the number of keys in a namespace.
pub const QUOTA_KEYS: &str = "keyvalue.euston.dev/keys";

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 1_024;
/// The largest value in bytes, equal to a ConfigMap's limit. Every server holds the whole store in
/// memory.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// The maximum number of keys per call.
pub const CALL_KEYS_MAX: usize = 256;
/// The maximum size of the keys and values in one call or response. A call is one store write,
/// which is limited to 3 MiB including overhead.
pub const CALL_BYTES_MAX: usize = 2 << 20;
/// The maximum number of keys in one list response.
pub const PAGE_KEYS_MAX: usize = 1_000;

/// The media type of [`Call`] and [`CallResponse`].
pub const MEDIA_TYPE: &str = "application/vnd.euston.keyvalue";

/// The path to which a node posts a [`Batch`]. A server without this route responds with 403 or 404.
pub const BATCH_PATH: &str = "/euston/v1/keyvalue";
/// The media type of [`Batch`] and [`BatchResponse`].
pub const BATCH_MEDIA_TYPE: &str = "application/vnd.euston.keyvalue.batch";
/// The maximum number of calls in a [`Batch`].
pub const BATCH_CALLS_MAX: usize = 64;

/// Another name for [`DEFAULT_BUCKET`], which wasmCloud's samples open.
pub const DEFAULT_BUCKET_ALIAS: &str = "in_memory";

/// The buckets that a pod declares, by its annotation.
pub fn declared(annotation: Option<&str>) -> impl Iterator<Item = &str> {
    let names = annotation.unwrap_or(DEFAULT_BUCKET).split(',');
    let names = names.map(str::trim).filter(|name| !name.is_empty());
    names.map(|name| match name {
        DEFAULT_BUCKET_ALIAS => DEFAULT_BUCKET,
        name => name,
    })
}

/// The API path of a bucket's contents. The names must not need escaping.
pub fn path(namespace: &str, bucket: &str) -> String {
    format!("/apis/{GROUP}/{VERSION}/namespaces/{namespace}/{BUCKETS}/{bucket}/{DATA}")
}

/// An atomic operation on a bucket.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Call {
    /// The operation. A server that does not know it decodes `None`.
    #[prost(oneof = "Verb", tags = "1, 2, 3, 4, 5, 6")]
    pub verb: Option<Verb>,
}

/// The operations on a bucket.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Verb {
    /// Read keys; answered by [`CallResponse::found`].
    #[prost(message, tag = "1")]
    Get(Get),
    /// List keys in their order; answered by [`CallResponse::keys`].
    #[prost(message, tag = "2")]
    List(List),
    /// Write values.
    #[prost(message, tag = "3")]
    Set(Set),
    /// Remove keys. Missing ones are ignored.
    #[prost(message, tag = "4")]
    Delete(Delete),
    /// Add to a number; answered by [`CallResponse::number`].
    #[prost(message, tag = "5")]
    Increment(Increment),
    /// Compare and swap. On a mismatch, the response has [`CallResponse::moved`] and the current value.
    #[prost(message, tag = "6")]
    Swap(Swap),
}

/// See [`Verb::Get`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Get {
    /// The keys to read.
    #[prost(string, repeated, tag = "1")]
    pub keys: Vec<String>,
    /// Only test whether the keys exist.
    #[prost(bool, tag = "2")]
    pub without_values: bool,
}

/// See [`Verb::List`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct List {
    /// The last key of the previous page.
    #[prost(string, optional, tag = "1")]
    pub after: Option<String>,
    /// List only keys with this prefix.
    #[prost(string, tag = "2")]
    pub prefix: String,
    /// The maximum number of keys, or 0 for as many as fit.
    #[prost(uint32, tag = "3")]
    pub limit: u32,
}

/// See [`Verb::Set`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Set {
    /// The pairs to write. For a repeated key, the last value wins.
    #[prost(message, repeated, tag = "1")]
    pub pairs: Vec<Pair>,
}

/// A key with its value.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pair {
    /// The key.
    #[prost(string, tag = "1")]
    pub key: String,
    /// Its value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// See [`Verb::Delete`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Delete {
    /// The keys to remove.
    #[prost(string, repeated, tag = "1")]
    pub keys: Vec<String>,
}

/// See [`Verb::Increment`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Increment {
    /// The counter's key. A missing counter starts at 0.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The amount to add.
    #[prost(sint64, tag = "2")]
    pub delta: i64,
}

/// See [`Verb::Swap`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Swap {
    /// The key.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The expected [`Found::version`] of the current value.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// The new value.
    #[prost(bytes = "bytes", tag = "3")]
    pub value: Bytes,
}

/// The result of a successful [`Call`]. A rejected one gets a `Status`, like any API request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallResponse {
    /// One entry per requested key, in request order.
    #[prost(message, repeated, tag = "1")]
    pub found: Vec<Found>,
    /// A page of keys.
    #[prost(string, repeated, tag = "2")]
    pub keys: Vec<String>,
    /// Whether more keys follow the last of `keys`.
    #[prost(bool, tag = "3")]
    pub more: bool,
    /// The counter's new value.
    #[prost(sint64, tag = "4")]
    pub number: i64,
    /// The swap failed because the value had changed. `found` holds the current one.
    #[prost(bool, tag = "5")]
    pub moved: bool,
}

/// The value of a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Found {
    /// Changes with every write of the key. 0 if the key does not exist.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Concurrent calls of one node. Each is authorized and executed independently, in no particular order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// At most [`BATCH_CALLS_MAX`] calls.
    #[prost(message, repeated, tag = "1")]
    pub calls: Vec<BatchCall>,
}

/// A call with its bucket.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchCall {
    /// The bucket's namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// The bucket's name.
    #[prost(string, tag = "2")]
    pub bucket: String,
    /// An encoded [`Call`].
    #[prost(bytes = "bytes", tag = "3")]
    pub call: Bytes,
}

/// The response to a [`Batch`]. Its HTTP status is 503 if a call failed with 503, so that the node
/// switches to another server, and 200 otherwise. A batch that is rejected as a whole gets a
/// `Status` instead.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BatchResponse {
    /// One entry per call, in request order.
    #[prost(message, repeated, tag = "1")]
    pub results: Vec<CallResult>,
}

/// The result of a [`BatchCall`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallResult {
    /// The outcome. A node that does not know it decodes `None`.
    #[prost(oneof = "CallOutcome", tags = "1, 2, 3")]
    pub outcome: Option<CallOutcome>,
}

/// How a [`BatchCall`] ended.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CallOutcome {
    /// It succeeded.
    #[prost(message, tag = "1")]
    Response(CallResponse),
    /// It failed.
    #[prost(message, tag = "2")]
    Failure(CallFailure),
    /// It changed nothing, and its answer did not fit into the response. The node sends it again in
    /// a request of its own.
    #[prost(message, tag = "3")]
    Omitted(()),
}

/// The error that the call would have got in a request of its own.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallFailure {
    /// The HTTP status code.
    #[prost(uint32, tag = "1")]
    pub code: u32,
    /// The message of the `Status`.
    #[prost(string, tag = "2")]
    pub message: String,
}

impl Verb {
    /// True if it only reads.
    pub fn reads(&self) -> bool {
        matches!(self, Verb::Get(_) | Verb::List(_))
    }

    /// Each key in the call, with the size of its new value.
    pub fn sizes(&self) -> Vec<(&str, usize)> {
        match self {
            Verb::Get(get) => get.keys.iter().map(|key| (key.as_str(), 0)).collect(),
            Verb::List(_) => Vec::new(),
            Verb::Set(set) => {
                let pairs = set.pairs.iter();
                pairs.map(|p| (p.key.as_str(), p.value.len())).collect()
            }
            Verb::Delete(delete) => delete.keys.iter().map(|key| (key.as_str(), 0)).collect(),
            Verb::Increment(increment) => vec![(&increment.key, 0)],
            Verb::Swap(swap) => vec![(&swap.key, swap.value.len())],
        }
    }

    /// Checks the call against the limits.
    ///
    /// # Errors
    /// A message for the first exceeded limit.
    pub fn check(&self) -> Result<(), String> {
        let sizes = self.sizes();
        if sizes.len() > CALL_KEYS_MAX {
            return Err(format!(
                "{} keys in one call, at most {CALL_KEYS_MAX} are allowed: split the call",
                sizes.len()
            ));
        }
        let mut sum = 0;
        for (key, value) in &sizes {
            if key.is_empty() {
                return Err("a key must not be empty".to_owned());
            }
            if key.len() > KEY_BYTES_MAX {
                let begin: String = key.chars().take(32).collect();
                return Err(format!(
                    "the key {begin:?}... has {} bytes, at most {KEY_BYTES_MAX} are allowed",
                    key.len()
                ));
            }
            if *value > VALUE_BYTES_MAX {
                return Err(format!(
                    "the value of {key:?} has {value} bytes, at most {VALUE_BYTES_MAX} are allowed: split it across keys, or use a volume"
                ));
            }
            sum += key.len() + value;
        }
        if sum > CALL_BYTES_MAX {
            return Err(format!(
                "{sum} bytes in one call, at most {CALL_BYTES_MAX} are allowed: split the call"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    #[test]
    fn a_pod_declares_what_it_opens() {
        for (annotation, expect) in [
            (None, &["default"][..]),
            (Some(""), &[]),
            (Some("carts, sessions,"), &["carts", "sessions"]),
        ] {
            assert!(
                declared(annotation).eq(expect.iter().copied()),
                "{annotation:?}"
            );
        }
    }

    #[test]
    fn calls_are_held_to_their_bounds() {
        let set = |pairs: &[(usize, usize)]| {
            let pairs = pairs.iter().map(|(key, value)| Pair {
                key: "k".repeat(*key),
                value: vec![0; *value].into(),
            });
            let pairs = pairs.collect();
            Verb::Set(Set { pairs }).check()
        };
        for (pairs, expect) in [
            (&[][..], None),
            (&[(1_024, 1 << 20)], None),
            (&[(0, 1)], Some("must not be empty")),
            (&[(1_025, 1)], Some("has 1025 bytes")),
            (&[(1, (1 << 20) + 1)], Some("has 1048577 bytes")),
            (
                &[(1, 1 << 20), (1, 1 << 20)],
                Some("2097154 bytes in one call"),
            ),
            (&[(1, 1); 257], Some("257 keys in one call")),
        ] {
            match (set(pairs), expect) {
                (Ok(()), None) => {}
                (Err(why), Some(expect)) => assert!(why.contains(expect), "{why}"),
                (got, expect) => panic!("{got:?}, not {expect:?}"),
            }
        }
    }

    #[test]
    fn a_call_arrives_as_it_was_sent() {
        let call = Call {
            verb: Some(Verb::Swap(Swap {
                key: "a".to_owned(),
                version: 7,
                value: Bytes::from_static(b"\0\xff"),
            })),
        };
        assert_eq!(Call::decode(&*call.encode_to_vec()), Ok(call));
        // An operation added by a later version.
        let unknown = Call::decode(&[0x7a, 0x01, 0x00][..]).unwrap();
        assert_eq!(unknown.verb, None);
    }
}
