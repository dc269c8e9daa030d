//! Attributes a guest's outgoing requests and store calls to the request that it is handling.

use crate::{KeyValue, KeyValueError, Swapped, Versioned};
use async_trait::async_trait;
use bytes::Bytes;
use http::HeaderMap;
use parking_lot::Mutex;
use std::sync::Arc;

/// The span of a request, which its caller provides in a [`Traced`] extension.
pub trait RequestSpan: Send + Sync {
    /// Makes the outgoing request with these headers a child of this span.
    fn inject(&self, headers: &mut HeaderMap);

    /// Begins a child span, for example of `SELECT` in `sqlite`. The result ends it; its argument is whether the call failed.
    fn store_call(
        &self,
        system: &'static str,
        operation: &str,
        bucket: Option<&str>,
    ) -> Box<dyn FnOnce(bool) + Send>;
}

/// The extension of a request that is traced.
#[derive(Clone)]
pub struct Traced(pub Arc<dyn RequestSpan>);

type Requests = Mutex<Vec<(u64, Traced)>>;

/// The traced requests that a sandbox is handling. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct TraceScope(Option<Arc<Requests>>);

impl TraceScope {
    /// A scope whose clones also see the first traced request.
    pub(crate) fn shared() -> Self {
        Self(Some(Arc::default()))
    }

    pub(crate) fn enter(&mut self, id: u64, traced: Option<&Traced>) {
        if let Some(traced) = traced {
            let requests = self.0.get_or_insert_default();
            requests.lock().push((id, traced.clone()));
        }
    }

    pub(crate) fn leave(&self, id: u64) {
        if let Some(requests) = &self.0 {
            requests.lock().retain(|(other, _)| *other != id);
        }
    }

    pub(crate) fn is_traced(&self) -> bool {
        self.0.is_some()
    }

    /// `None` also while several requests are handled, because a call could belong to any of them.
    pub(crate) fn current(&self) -> Option<Traced> {
        match &self.0.as_ref()?.lock()[..] {
            [(_, only)] => Some(only.clone()),
            _ => None,
        }
    }

    /// Begins the span of a database call. Only the statement's first word is recorded, because the rest may contain data.
    pub(crate) fn statement(&self, system: &'static str, statement: &str) -> StoreSpan {
        StoreSpan(self.current().map(|span| {
            let letters = statement.trim_start().chars();
            let word = letters.take_while(char::is_ascii_alphabetic).take(24);
            let word: String = word.map(|letter| letter.to_ascii_uppercase()).collect();
            let operation = if word.is_empty() { system } else { &word };
            span.0.store_call(system, operation, None)
        }))
    }
}

pub(crate) struct StoreSpan(Option<Box<dyn FnOnce(bool) + Send>>);

impl StoreSpan {
    /// Ends the span with the call's result.
    pub(crate) fn end<T, E>(self, result: Result<T, E>) -> Result<T, E> {
        if let Some(end) = self.0 {
            end(result.is_err());
        }
        result
    }
}

/// Records a span for each call of a backend.
pub(crate) struct TracedKeyValue(pub(crate) Arc<dyn KeyValue>, pub(crate) TraceScope);

/// Implements the methods that take a bucket. The method's name is the operation.
macro_rules! forward {
    ($($method:ident($($name:ident: $type:ty),*) -> $output:ty;)*) => {
        #[async_trait]
        impl KeyValue for TracedKeyValue {
            fn open(&self, name: &str) -> Result<String, KeyValueError> {
                self.0.open(name)
            }

            $(async fn $method(&self, bucket: &str, $($name: $type),*) -> Result<$output, KeyValueError> {
                let begin = |span: Traced| span.0.store_call("euston.keyvalue", stringify!($method), Some(bucket));
                StoreSpan(self.1.current().map(begin)).end(self.0.$method(bucket, $($name),*).await)
            })*
        }
    };
}

forward! {
    get(keys: Vec<String>, values: bool) -> Vec<Option<Versioned>>;
    list(after: Option<String>) -> (Vec<String>, bool);
    set(pairs: Vec<(String, Bytes)>) -> ();
    delete(keys: Vec<String>) -> ();
    increment(key: String, delta: i64) -> i64;
    swap(key: String, version: u64, value: Bytes) -> Swapped;
}
