//! `tokio::signal`, over the runtime's signals.

pub async fn ctrl_c() -> std::io::Result<()> {
    unix::signal(unix::SignalKind::interrupt())?.recv().await;
    Ok(())
}

pub mod unix {
    use std::io;
    use std::task::{Context, Poll};

    use euston_runtime::signals::{Listener, SIGINT, SIGTERM};

    /// With the numbers of Linux.
    #[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
    pub struct SignalKind(i32);

    macro_rules! kinds {
        ($($name:ident = $number:expr),*) => {
            $(pub const fn $name() -> Self { Self($number) })*
        };
    }

    impl SignalKind {
        kinds! {
            hangup = 1, interrupt = SIGINT, quit = 3, user_defined1 = 10, user_defined2 = 12,
            pipe = 13, alarm = 14, terminate = SIGTERM, child = 17, window_change = 28, io = 29
        }

        pub const fn from_raw(number: i32) -> Self {
            Self(number)
        }

        pub const fn as_raw_value(&self) -> i32 {
            self.0
        }
    }

    impl From<i32> for SignalKind {
        fn from(number: i32) -> Self {
            Self(number)
        }
    }

    impl From<SignalKind> for i32 {
        fn from(kind: SignalKind) -> Self {
            kind.0
        }
    }

    #[derive(Debug)]
    pub struct Signal(Listener);

    pub fn signal(kind: SignalKind) -> io::Result<Signal> {
        Ok(Signal(Listener::new(kind.0)))
    }

    impl Signal {
        pub async fn recv(&mut self) -> Option<()> {
            std::future::poll_fn(|context| self.poll_recv(context)).await
        }

        pub fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
            self.0.poll(context).map(Some)
        }
    }
}
