//! The states of a TCP socket: new, bound, and then listening or connected.

use super::net::{Port, SocketPermit, Sockets, Stream};
use super::operation::Operation;
use super::options::Options;
use super::{INVALID_STATE, check_remote, check_unicast, errno, fits, shown};
use rustix::io::Errno;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// The default listen backlog, as in Rust's standard library.
const BACKLOG: usize = 128;

enum State {
    New,
    Bound(Arc<dyn Port>),
    /// With the port that it was bound to.
    Connecting(
        Operation<io::Result<Arc<dyn Stream>>>,
        Option<Arc<dyn Port>>,
    ),
    Connected {
        stream: Arc<dyn Stream>,
        reads: bool,
        writes: bool,
        _port: Option<Arc<dyn Port>>,
    },
    Listening(Arc<dyn Port>),
    Failed(Errno),
}

/// What a guest of WASI 0.2 has begun and not yet finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Bind,
    Connect,
    Listen,
}

/// A TCP socket for any version of WASI.
pub(super) struct TcpSocket {
    state: State,
    pub(super) ipv6: bool,
    backlog: usize,
    pub(super) options: Options,
    pub(super) step: Option<Step>,
    pub(super) place: SocketPermit,
}

impl TcpSocket {
    pub(super) fn new(net: &dyn Sockets, ipv6: bool) -> Result<Self, Errno> {
        Ok(Self {
            state: State::New,
            ipv6,
            backlog: BACKLOG,
            options: Options::default(),
            step: None,
            place: net.socket().map_err(|error| errno(&error))?,
        })
    }

    pub(super) fn bind(&mut self, net: &dyn Sockets, at: SocketAddr) -> Result<(), Errno> {
        if self.is_bound() {
            return Err(INVALID_STATE);
        }
        check_unicast(at)?;
        if !fits(self.ipv6, at.ip()) {
            return Err(Errno::INVAL);
        }
        let port = net.bind(at).map_err(|error| errno(&error))?;
        self.state = State::Bound(port);
        Ok(())
    }

    pub(super) fn is_bound(&self) -> bool {
        !matches!(self.state, State::New)
    }

    pub(super) fn start_connect(&mut self, net: &dyn Sockets, to: SocketAddr) -> Result<(), Errno> {
        let port = match &self.state {
            State::New => None,
            State::Bound(port) => Some(port.clone()),
            _ => return Err(INVALID_STATE),
        };
        check_remote(self.ipv6, to)?;
        check_unicast(to)?;
        let connecting = net.connect(port.as_ref().map(|port| port.local()), to);
        self.state = State::Connecting(Operation::new(connecting), port);
        // Starts the attempt without waiting for the guest to poll. The state keeps the result.
        let _ = self.poll_connected(None);
        Ok(())
    }

    /// See [`Operation::poll`].
    pub(super) fn poll_connected(&mut self, waiter: Option<&Waker>) -> Poll<Result<(), Errno>> {
        let State::Connecting(connecting, port) = &mut self.state else {
            return Poll::Ready(match &self.state {
                State::Connected { .. } => Ok(()),
                State::Failed(why) => Err(*why),
                _ => Err(Errno::NOTCONN),
            });
        };
        let connected = ready!(connecting.poll(waiter));
        let port = port.take();
        let result = connected.map_err(|error| errno(&error));
        let outcome = result.as_ref().map(|_| ()).map_err(|why| *why);
        self.state = match result {
            Ok(stream) => State::connected(stream, port),
            Err(why) => State::Failed(why),
        };
        Poll::Ready(outcome)
    }

    pub(super) fn listen(&mut self, net: &dyn Sockets) -> Result<Listener, Errno> {
        if matches!(self.state, State::New) {
            let any: IpAddr = match self.ipv6 {
                true => Ipv6Addr::UNSPECIFIED.into(),
                false => Ipv4Addr::UNSPECIFIED.into(),
            };
            self.bind(net, SocketAddr::new(any, 0))?;
        }
        let State::Bound(port) = &self.state else {
            return Err(INVALID_STATE);
        };
        let port = port.clone();
        port.listen(self.backlog);
        self.state = State::Listening(port.clone());
        Ok(Listener {
            port,
            ipv6: self.ipv6,
            options: self.options.clone(),
        })
    }

    pub(super) fn listener(&self) -> Option<Listener> {
        let (State::Listening(port), None) = (&self.state, self.step) else {
            return None;
        };
        Some(Listener {
            port: port.clone(),
            ipv6: self.ipv6,
            options: self.options.clone(),
        })
    }

    /// Hands out the read side, at most once.
    pub(super) fn reader(&mut self) -> Result<Arc<dyn Stream>, Errno> {
        match &mut self.state {
            State::Connected { stream, reads, .. } if !*reads => {
                *reads = true;
                Ok(stream.clone())
            }
            _ => Err(INVALID_STATE),
        }
    }

    /// Hands out the write side, at most once.
    pub(super) fn writer(&mut self) -> Result<Arc<dyn Stream>, Errno> {
        match &mut self.state {
            State::Connected { stream, writes, .. } if !*writes => {
                *writes = true;
                Ok(stream.clone())
            }
            _ => Err(INVALID_STATE),
        }
    }

    pub(super) fn stream(&self) -> Result<&Arc<dyn Stream>, Errno> {
        match &self.state {
            State::Connected { stream, .. } if self.step.is_none() => Ok(stream),
            _ => Err(INVALID_STATE),
        }
    }

    pub(super) fn peer(&self) -> Result<SocketAddr, Errno> {
        Ok(shown(self.ipv6, self.stream()?.peer()))
    }

    pub(super) fn local(&self) -> Result<SocketAddr, Errno> {
        match &self.state {
            _ if self.step == Some(Step::Bind) => Err(INVALID_STATE),
            State::Bound(port) | State::Listening(port) | State::Connecting(_, Some(port)) => {
                Ok(port.local())
            }
            State::Connected { stream, .. } => Ok(shown(self.ipv6, stream.local())),
            State::New | State::Connecting(..) | State::Failed(_) => Err(INVALID_STATE),
        }
    }

    pub(super) fn set_backlog(&mut self, size: u64) -> Result<(), Errno> {
        if size == 0 {
            return Err(Errno::INVAL);
        }
        match &self.state {
            State::New | State::Bound(_) => {
                self.backlog = usize::try_from(size).unwrap_or(usize::MAX);
                Ok(())
            }
            // The backlog is fixed once the socket listens.
            State::Listening(_) => Err(Errno::OPNOTSUPP),
            _ => Err(INVALID_STATE),
        }
    }
}

impl State {
    fn connected(stream: Arc<dyn Stream>, port: Option<Arc<dyn Port>>) -> Self {
        Self::Connected {
            stream,
            reads: false,
            writes: false,
            _port: port,
        }
    }
}

/// The accepting side of a listening socket.
pub(super) struct Listener {
    port: Arc<dyn Port>,
    ipv6: bool,
    options: Options,
}

impl Listener {
    pub(super) fn port(&self) -> u16 {
        self.port.local().port()
    }

    pub(super) fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        self.port.poll_acceptable(cx)
    }

    /// Closes the next connection.
    pub(super) fn refuse(&self) {
        drop(self.port.accept());
    }

    /// The next connection; `None` if none waits.
    pub(super) fn accept(&self, net: &dyn Sockets) -> Result<Option<TcpSocket>, Errno> {
        // Checked before accepting, so that the connection stays queued at the socket limit.
        let place = net.socket().map_err(|error| errno(&error))?;
        Ok(self.port.accept().map(|stream| TcpSocket {
            state: State::connected(stream, None),
            ipv6: self.ipv6,
            backlog: BACKLOG,
            options: self.options.clone(),
            step: None,
            place,
        }))
    }
}
