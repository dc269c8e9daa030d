//! The calls with which one sandbox of a resident container handles requests.

use super::exchange::{Chunk, Exchange};
use super::{ALL_PORTS, Flow, PeerAddress, Resident, headers};
use crate::container::Shared;
use crate::cpu::slice;
use crate::host::outbound::TraceContext;
use crate::host::process::Notifier;
use http::header::HOST;
use http::request::Parts;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use wasmtime::component::{ComponentType, Lower};

const WRITE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
#[error(
    "euston:process/server takes at most 1 MiB in one write, and none while the response is full"
)]
pub(crate) struct Overflow;

#[derive(ComponentType, Lower)]
#[component(record)]
pub(crate) struct Request {
    id: u32,
    method: String,
    target: String,
    headers: String,
    #[component(name = "is-https")]
    is_https: bool,
    peer: String,
    #[component(name = "has-body")]
    has_body: bool,
}

impl Request {
    fn new(id: u32, head: &Parts, has_body: bool) -> Self {
        let mut headers = headers::encode(&head.headers);
        if let Some(host) = head
            .uri
            .authority()
            .filter(|_| !head.headers.contains_key(HOST))
        {
            headers = format!("host:{host}\n{headers}");
        }
        let peer = head.extensions.get().map(|PeerAddress(ip)| ip.to_string());
        Self {
            id,
            method: head.method.as_str().to_owned(),
            target: head
                .uri
                .path_and_query()
                .map_or("/", |all| all.as_str())
                .to_owned(),
            headers,
            is_https: head.uri.scheme_str() == Some("https"),
            peer: peer.unwrap_or_default(),
            has_body,
        }
    }
}

pub(crate) struct Worker {
    shared: Arc<Shared>,
    resident: Arc<Resident>,
    pub(crate) notifier: Notifier,
    /// Set once it listens.
    index: Option<usize>,
}

impl Worker {
    pub(crate) fn new(shared: Arc<Shared>, resident: Arc<Resident>, notifier: Notifier) -> Self {
        Self {
            shared,
            resident,
            notifier,
            index: None,
        }
    }

    pub(crate) fn listen(&mut self) -> u16 {
        if self.index.is_none() {
            self.index = Some(self.resident.state.lock().add_worker(self.notifier.clone()));
            if self.resident.starting.fetch_sub(1, Ordering::Relaxed) == 1
                && let Some(process) = &self.shared.process
            {
                process.record_listen(ALL_PORTS);
            }
        }
        self.resident.spec.port
    }

    pub(crate) fn accept(&self) -> Option<Request> {
        let mut state = self.resident.state.lock();
        let (id, queued, exchange) = state.accept(self.index?)?;
        if let Some(observer) = &queued.observer {
            exchange.deadline = observer.begin(&self.shared);
        }
        exchange.response.assign(self.notifier.clone(), id);
        let has_body = exchange.has_body();
        drop(state);
        self.shared.requests.fetch_add(1, Ordering::Relaxed);
        slice::record_input();
        Some(Request::new(id, &queued.head, has_body))
    }

    fn with<T>(&self, id: u32, action: impl FnOnce(&mut Exchange) -> T) -> Option<T> {
        self.resident.state.lock().get(self.index?, id).map(action)
    }

    pub(crate) fn read(&self, id: u32) -> Option<Chunk> {
        self.with(id, |exchange| exchange.read(&self.notifier.waker(id)))?
    }

    /// `head` has the status and the headers, for the first write.
    pub(crate) fn write(
        &self,
        id: u32,
        head: Option<(u16, &str)>,
        data: Vec<u8>,
        is_last: bool,
    ) -> Result<Flow, Overflow> {
        let shared = &*self.shared;
        let mut state = self.resident.state.lock();
        let deferred_max = state.deferred_max();
        let Some(Exchange {
            response, entered, ..
        }) = self.index.and_then(|index| state.get(index, id))
        else {
            return Ok(Flow::Cancelled);
        };
        match response.flow() {
            Flow::Cancelled => return Ok(Flow::Cancelled),
            Flow::Open if data.len() <= WRITE_BYTES_MAX => {}
            _ => return Err(Overflow),
        }
        let head = head.map(|(status, headers)| response.begin(shared, status, headers));
        if let Some(Ok(head)) = head.as_ref().filter(|_| !is_last) {
            shared.gate.begin_stream(head.headers(), entered);
        }
        let written =
            (head.transpose()).and_then(|head| response.write(shared, head, data, is_last));
        let (flow, reader) = written.unwrap_or_else(|error| {
            response.fail(&error);
            (Flow::Cancelled, None)
        });
        drop(state);
        if let Some(reader) = reader {
            slice::defer_wake(reader, if flow == Flow::Open { deferred_max } else { 0 });
        }
        Ok(flow)
    }

    pub(crate) fn status(&self, id: u32) -> Option<Flow> {
        self.with(id, |exchange| exchange.response.flow())
    }

    pub(crate) fn trace(&self, id: u32) -> Option<TraceContext> {
        self.with(id, |exchange| exchange.trace.clone())
    }

    pub(crate) fn finish(&self, id: u32) {
        let remove = |index| self.resident.state.lock().remove(index, id);
        if let Some(exchange) = self.index.and_then(remove) {
            exchange.response.finish();
        }
        self.notifier.forget(id);
    }
}
