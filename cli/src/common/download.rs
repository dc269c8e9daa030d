//! Downloads over HTTP and HTTPS.

use std::time::{Duration, SystemTime};

use anyhow::ensure;
use bytes::Bytes;

const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);

/// The body of a GET. It follows redirects, retries transient statuses, and trusts the system's CAs.
///
/// # Errors
/// For an error status, a timeout, or a body of more than `bytes_max`.
pub(crate) async fn fetch(url: &str, bytes_max: usize) -> anyhow::Result<Bytes> {
    let roots = rustls::RootCertStore::empty();
    let client = euston_tls::outside_client(euston_tls::public_config(roots)?)
        .connect_timeout(IDLE_TIMEOUT)
        .read_timeout(IDLE_TIMEOUT)
        .timeout(DOWNLOAD_TIMEOUT)
        .build()?;
    let mut attempts = euston_retry::Policy::DEFAULT.start();
    let mut response = loop {
        let response = client.get(url).send().await?;
        let requested = euston_retry::retry_after(response.headers(), SystemTime::now());
        match attempts.next_delay(requested) {
            Some(delay) if euston_retry::is_transient(response.status()) => {
                tokio::time::sleep(delay).await;
            }
            _ => break response.error_for_status()?,
        }
    };
    let mut data = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        data.extend_from_slice(&chunk);
        ensure!(data.len() <= bytes_max, "it exceeds {bytes_max} bytes");
    }
    Ok(data.into())
}
