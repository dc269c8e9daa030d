//! The listening sockets on the node's own addresses, which can outlive its process.
//!
//! A [`SocketStore`] keeps a duplicate of each. The next process [inherits](Listeners::inherit) them, and connections wait in
//! the kernel's backlog in between.

use ahash::AHashMap;
use parking_lot::Mutex;
use socket2::{SockRef, Type};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Connections that may wait for a process. The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 4096;
/// How long the store may take to close its duplicate. The port cannot be bound again before that.
const CLOSE_MAX: Duration = Duration::from_secs(1);
const BIND_PAUSE: Duration = Duration::from_millis(10);

/// Identifies a bound socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SocketKey {
    /// Its local address.
    pub address: SocketAddr,
    /// UDP instead of TCP.
    pub is_udp: bool,
}

impl SocketKey {
    /// Asks the kernel.
    ///
    /// # Errors
    /// If the descriptor is not an IP socket.
    pub fn of(socket: &impl AsFd) -> io::Result<Self> {
        let socket = SockRef::from(socket);
        let address = socket.local_addr()?.as_socket();
        Ok(Self {
            address: address.ok_or(ErrorKind::InvalidInput)?,
            is_udp: socket.r#type()? == Type::DGRAM,
        })
    }
}

/// Keeps sockets open in another process.
pub trait SocketStore: Send + Sync + 'static {
    /// Takes the duplicate of a new socket.
    fn keep(&self, socket: OwnedFd);

    /// Closes a duplicate.
    fn close(&self, key: SocketKey);
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// The process has inherited sockets, but no routes yet.
    Loading,
    #[default]
    Accepting,
    HandedOver,
}

/// Opens a node's listening sockets, and decides when they are served.
#[derive(Default)]
pub struct Listeners {
    store: OnceLock<Box<dyn SocketStore>>,
    /// Those that are not served yet.
    inherited: Mutex<AHashMap<SocketKey, OwnedFd>>,
    /// When the store was last told to close a socket.
    closed_at: Mutex<Option<Instant>>,
    phase: watch::Sender<Phase>,
    /// Repeats the last phase without a lock, for each response.
    is_handed_over: AtomicBool,
}

impl Listeners {
    /// Uses `sockets` instead of binding their addresses, and gives new sockets to `store`. Call it once, before any is opened.
    pub fn inherit(&self, sockets: Vec<OwnedFd>, store: Box<dyn SocketStore>) {
        let keyed = |socket: OwnedFd| Some((SocketKey::of(&socket).ok()?, socket));
        *self.inherited.lock() = sockets.into_iter().filter_map(keyed).collect();
        let _ = self.store.set(store);
    }

    /// Lets connections wait until [`Self::accept`].
    pub fn defer(&self) {
        self.phase.send_replace(Phase::Loading);
    }

    /// Ends [`Self::defer`].
    pub fn accept(&self) {
        self.phase.send_modify(|phase| {
            if *phase == Phase::Loading {
                *phase = Phase::Accepting;
            }
        });
    }

    /// Leaves new connections to the next process. Open HTTP/1 connections end with their next response.
    pub fn hand_over(&self) {
        self.is_handed_over.store(true, Ordering::Relaxed);
        self.phase.send_replace(Phase::HandedOver);
    }

    #[inline]
    pub(crate) fn is_handed_over(&self) -> bool {
        self.is_handed_over.load(Ordering::Relaxed)
    }

    /// Completes when connections are no longer deferred.
    pub async fn loaded(&self) {
        self.until(|phase| phase != Phase::Loading).await;
    }

    /// Runs the loop that reads from a socket, while this process is to serve it.
    pub(crate) async fn serve(&self, accept: impl Future) {
        self.loaded().await;
        tokio::select! {
            biased;
            () = self.until(|phase| phase == Phase::HandedOver) => {}
            _ = accept => {}
        }
    }

    async fn until(&self, is_reached: fn(Phase) -> bool) {
        let mut phase = self.phase.subscribe();
        // The sender is in `self`.
        let _ = phase.wait_for(|phase| is_reached(*phase)).await;
    }

    pub(crate) fn is_inherited(&self, address: SocketAddr) -> bool {
        let is_udp = false;
        let key = SocketKey { address, is_udp };
        self.inherited.lock().contains_key(&key)
    }

    /// Listens for connections.
    ///
    /// # Errors
    /// The system's.
    pub async fn tcp(&self, address: SocketAddr) -> io::Result<TcpListener> {
        let is_udp = false;
        let inherited = self.inherited.lock().remove(&SocketKey { address, is_udp });
        if let Some(socket) = inherited {
            return TcpListener::from_std(socket.into());
        }
        let listener = self.bind(|| TcpListener::bind(address)).await?;
        SockRef::from(&listener).listen(BACKLOG)?;
        Ok(listener)
    }

    pub(crate) async fn udp(&self, address: SocketAddr) -> io::Result<UdpSocket> {
        let is_udp = true;
        let inherited = self.inherited.lock().remove(&SocketKey { address, is_udp });
        match inherited {
            Some(socket) => UdpSocket::from_std(socket.into()),
            None => self.bind(|| UdpSocket::bind(address)).await,
        }
    }

    async fn bind<S: AsFd, F>(&self, bind: impl Fn() -> F) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        let is_closing = || (*self.closed_at.lock()).is_some_and(|at| at.elapsed() < CLOSE_MAX);
        let socket = loop {
            match bind().await {
                Err(error) if error.kind() == ErrorKind::AddrInUse && is_closing() => {}
                bound => break bound?,
            }
            sleep(BIND_PAUSE).await;
        };
        if let Some(store) = self.store.get() {
            store.keep(socket.as_fd().try_clone_to_owned()?);
        }
        Ok(socket)
    }

    /// Closes the duplicate of a socket that is no longer served.
    pub(crate) fn close(&self, key: SocketKey) {
        if let Some(store) = self.store.get().filter(|_| !self.is_handed_over()) {
            *self.closed_at.lock() = Some(Instant::now());
            store.close(key);
        }
    }

    /// Closes the inherited sockets that this process has had no use for.
    pub fn close_unused(&self) {
        let unused = std::mem::take(&mut *self.inherited.lock());
        unused.into_keys().for_each(|key| self.close(key));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::net::TcpStream;

    #[derive(Clone, Default)]
    struct Store(Arc<Mutex<AHashMap<SocketKey, OwnedFd>>>);

    impl SocketStore for Store {
        fn keep(&self, socket: OwnedFd) {
            let key = SocketKey::of(&socket).unwrap();
            self.0.lock().insert(key, socket);
        }

        fn close(&self, key: SocketKey) {
            self.0.lock().remove(&key);
        }
    }

    fn process(store: &Store) -> Listeners {
        let kept = store.0.lock();
        let sockets = kept.values().map(|socket| socket.try_clone().unwrap());
        let listeners = Listeners::default();
        listeners.inherit(sockets.collect(), Box::new(store.clone()));
        listeners
    }

    #[tokio::test]
    async fn clients_wait_between_two_processes_and_unused_sockets_close() {
        let (store, any) = (Store::default(), "127.0.0.1:0".parse().unwrap());
        let first = process(&store);
        let tcp = first.tcp(any).await.unwrap().local_addr().unwrap();
        let udp = first.udp(any).await.unwrap().local_addr().unwrap();
        let unused = first.tcp(any).await.unwrap().local_addr().unwrap();

        let client = TcpStream::connect(tcp).await.unwrap();
        let sender = UdpSocket::bind(any).await.unwrap();
        sender.send_to(b"kept", udp).await.unwrap();
        let second = process(&store);
        let (_, peer) = second.tcp(tcp).await.unwrap().accept().await.unwrap();
        assert_eq!(peer, client.local_addr().unwrap());
        let socket = second.udp(udp).await.unwrap();
        assert_eq!(socket.recv(&mut [0; 8]).await.unwrap(), 4);

        second.close_unused();
        assert_eq!(store.0.lock().len(), 2);
        assert!(TcpStream::connect(unused).await.is_err());
    }
}
