//! The dashboard: its assets, and the proxy to the API. See docs/guides/dashboard.md.

mod allowed;
mod delete;
mod deploy;
mod failure;
#[cfg(any(test, feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzz;
mod guard;
mod images;
mod proxy;
mod routes;

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::serve::ListenerExt;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

pub use self::delete::Delete;
pub use self::deploy::{Deploy, Upload};
use self::guard::Guard;

/// The cluster that a dashboard shows.
pub struct Cluster {
    /// A client with the user's credentials.
    pub client: kube::Client,
    /// The URL of the API server.
    pub server: String,
    /// Deploys a file that the user dropped on the page.
    pub deploy: Deploy,
}

/// The state of all requests.
struct Shared {
    cluster: Cluster,
    delete: Option<Delete>,
    guard: Guard,
    /// Bounds the Wasm binaries that are in memory for deployments and inspections.
    binaries: Arc<Semaphore>,
}

/// A dashboard that listens on 127.0.0.1.
pub struct Dashboard {
    listener: TcpListener,
    url: String,
    shared: Shared,
}

impl Dashboard {
    /// Listens on `port`, or on a free port if it is 0, and generates a token.
    ///
    /// # Errors
    /// If the port is not available.
    pub async fn bind(port: u16, cluster: Cluster) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let address = listener.local_addr()?;
        // Each has 122 bits from the operating system's generator.
        let random = || uuid::Uuid::new_v4().simple();
        let token = format!("{}{}", random(), random());
        Ok(Self {
            listener,
            url: format!("http://{address}/#token={token}"),
            shared: Shared {
                cluster,
                delete: None,
                guard: Guard::new(address.port(), &token),
                binaries: Arc::new(Semaphore::new(2)),
            },
        })
    }

    /// Lets the page delete the applications of `euston deploy`.
    #[must_use]
    pub fn with_delete(mut self, delete: Delete) -> Self {
        self.shared.delete = Some(delete);
        self
    }

    /// The URL to open. It contains the token.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Serves until the future is dropped.
    ///
    /// # Errors
    /// If the listener fails.
    pub async fn serve(self) -> io::Result<()> {
        // Streamed responses are small writes, which Nagle's algorithm would delay.
        let listener = self
            .listener
            .tap_io(|stream| drop(stream.set_nodelay(true)));
        axum::serve(listener, routes::router(Arc::new(self.shared))).await
    }
}
