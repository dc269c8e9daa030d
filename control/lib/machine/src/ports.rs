//! Binds the API's port, and waits for the ports of a process that is exiting.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::anyhow;
use tokio::net::TcpListener;
use tokio::time::Instant;

/// How long a start waits for ports that are in use.
const PORTS_PATIENCE: Duration = Duration::from_secs(5);
const PORTS_AGAIN: Duration = Duration::from_millis(50);

/// Waits a limited time for `ports` to become free. A killed process keeps its ports until the
/// kernel has reclaimed its memory, which would fail an immediate restart. If a port stays in use,
/// the code that binds it reports the error.
pub async fn until_free(ports: &[SocketAddr]) {
    let until = Instant::now() + PORTS_PATIENCE;
    let mut said = false;
    for port in ports {
        while is_taken(*port).await && Instant::now() < until {
            if !said {
                tracing::warn!(
                    "{port} is in use: waiting up to {PORTS_PATIENCE:?}, in case its process is exiting"
                );
                said = true;
            }
            tokio::time::sleep(PORTS_AGAIN).await;
        }
    }
}

async fn is_taken(port: SocketAddr) -> bool {
    let taken = TcpListener::bind(port).await;
    taken.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Binds the API's port.
///
/// # Errors
/// When it is in use. The message suggests a remedy.
pub async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address).await.map_err(|e| match e.kind() {
        ErrorKind::AddrInUse => anyhow!(
            "cannot serve the Kubernetes API on {address}: the port is in use, perhaps by another \
             Euston; stop that one, or choose another port with --api-port"
        ),
        ErrorKind::PermissionDenied => anyhow!(
            "cannot serve the Kubernetes API on {address}: ports below 1024 need privileges; \
             choose another one with --api-port"
        ),
        ErrorKind::AddrNotAvailable => anyhow!(
            "cannot serve the Kubernetes API on {address}: this machine does not have that address"
        ),
        _ => anyhow!("cannot serve the Kubernetes API on {address}: {e}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_taken_port_is_explained() {
        let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = taken.local_addr().unwrap();
        let error = listen(address).await.unwrap_err().to_string();
        assert!(
            error.contains("choose another port with --api-port"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn ports_of_a_process_that_is_ending_are_waited_for() {
        // An address that no other test uses, so that a free port stays free.
        let taken = TcpListener::bind("127.83.0.1:0").await.unwrap();
        let ports = [taken.local_addr().unwrap()];
        // The listener is dropped after `until_free` has found the port in use.
        tokio::join!(until_free(&ports), async move { drop(taken) });
        listen(ports[0]).await.unwrap();
    }
}
