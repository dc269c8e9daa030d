//! A pod for tests: a network in which `db` is the loopback, and limits that record their use.

use euston_databases::{Allow, Error, Limits, Network, Pools, Reservation, Transport};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

pub const ANY: &Allow = &|_, _, _| true;
const MEMORY_BYTES: usize = 8 << 20;

pub struct Pod {
    memory: Arc<Semaphore>,
    pub cpu_used: Mutex<Duration>,
    pub cpu_quota: Mutex<Duration>,
    pub pauses: Mutex<usize>,
    pub dials: Mutex<usize>,
    pub log: Mutex<String>,
}

pub fn pod(ca_pem: &str) -> (Pools, Arc<Pod>) {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca_pem.as_bytes()).flatten());
    let tls = rustls::ClientConfig::builder()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let pod = Arc::new(Pod {
        memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
        cpu_used: Mutex::default(),
        cpu_quota: Duration::MAX.into(),
        pauses: Mutex::default(),
        dials: Mutex::default(),
        log: Mutex::default(),
    });
    (Pools::new(pod.clone(), Arc::new(tls)), pod)
}

impl Pod {
    pub async fn releases_all_memory(&self) {
        until("memory is released", async || {
            self.memory.available_permits() == MEMORY_BYTES
        })
        .await;
    }
}

impl Network for Pod {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Transport>>> {
        *self.dials.lock() += 1;
        Box::pin(async move {
            if !matches!(host, "db" | "alias") {
                return Err(io::Error::other("no such host"));
            }
            let stream = TcpStream::connect(("127.0.0.1", port)).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as _)
        })
    }

    fn log(&self, message: &str) {
        self.log.lock().push_str(message);
    }
}

impl Limits for Pod {
    fn reserve(&self, bytes: u64) -> Result<Reservation, String> {
        let permit = self.memory.clone().try_acquire_many_owned(bytes as u32);
        Ok(Box::new(permit.map_err(|_| "over the pod's limit")?))
    }

    fn charge_cpu(&self, used: Duration) {
        *self.cpu_used.lock() += used;
    }

    fn pause(&self) -> Option<Duration> {
        let is_over = *self.cpu_used.lock() > *self.cpu_quota.lock();
        *self.pauses.lock() += usize::from(is_over);
        is_over.then_some(Duration::from_secs(3600))
    }
}

pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Opens connections until one comes from the pool, where a session arrives after its reset.
pub async fn reused<C>(pod: &Pod, open: impl AsyncFn() -> C) -> C {
    let mut held = Vec::new();
    for attempt in 1..40 {
        tokio::time::sleep(Duration::from_millis(10 * attempt)).await;
        let dials = *pod.dials.lock();
        let connection = open().await;
        if dials == *pod.dials.lock() {
            return connection;
        }
        held.push(connection);
    }
    panic!("no connection was reused");
}

#[track_caller]
pub fn assert_fails<T>(result: Result<T, Error>, expected: &str) {
    let error = format!("{:?}", result.err());
    assert!(
        error.contains(expected),
        "expected {expected:?}, got {error}"
    );
}
